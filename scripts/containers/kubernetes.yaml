# Three nodes on Kubernetes (docs/deployment.md). Set the image and the size of the disks, and then:
#   kubectl create secret generic cairn --from-literal=secret="$(openssl rand -hex 32)"
#   kubectl apply -f scripts/containers/kubernetes.yaml

# The nodes' own names. They must resolve before a node is ready.
apiVersion: v1
kind: Service
metadata:
  name: cairn-nodes
  labels: { app.kubernetes.io/name: cairn }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: cairn }
  ports:
    - { name: peer, port: 7101 }
    - { name: admin, port: 7102 }
    - { name: log, port: 7103 }
---
# For clients.
apiVersion: v1
kind: Service
metadata:
  name: cairn
  labels: { app.kubernetes.io/name: cairn }
spec:
  selector: { app.kubernetes.io/name: cairn }
  ports:
    - { name: admin, port: 7102 }
    - { name: log, port: 7103 }
    - { name: s3, port: 7105 }
    - { name: etcd, port: 7106 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: cairn
  labels: { app.kubernetes.io/name: cairn }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: cairn }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: cairn
  labels: { app.kubernetes.io/name: cairn }
spec:
  serviceName: cairn-nodes
  replicas: 3
  # An ordered start works too, but would not start a lost pod while an earlier one is broken.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels: { app.kubernetes.io/name: cairn }
  template:
    metadata:
      labels: { app.kubernetes.io/name: cairn }
    spec:
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The pod's first process then collects the merge's processes if their parent dies.
      shareProcessNamespace: true
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/name: cairn }
      containers:
        - name: cairn
          image: cairn
          imagePullPolicy: IfNotPresent
          env:
            - name: CAIRN_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: CAIRN_PEERS
              value: cairn-0=cairn-0.cairn-nodes,cairn-1=cairn-1.cairn-nodes,cairn-2=cairn-2.cairn-nodes
            - name: CAIRN_SECRET_FILE
              value: /etc/cairn/secret
          ports:
            - { name: peer, containerPort: 7101 }
            - { name: admin, containerPort: 7102 }
            - { name: log, containerPort: 7103 }
            - { name: s3, containerPort: 7105 }
            - { name: etcd, containerPort: 7106 }
          # With TLS, add `scheme: HTTPS` to the three probes.
          startupProbe:
            httpGet: { path: /livez, port: admin }
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 300
          livenessProbe:
            httpGet: { path: /livez, port: admin }
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: admin }
            periodSeconds: 2
            timeoutSeconds: 5
          resources:
            requests: { cpu: "1", memory: 1Gi }
            limits: { memory: 2Gi }
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: secret, mountPath: /etc/cairn, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: secret
          secret: { secretName: cairn, defaultMode: 0440 }
        - name: tmp
          emptyDir: { sizeLimit: 64Mi }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 100Gi }
