{{- if (.Values.csi).enabled }}
{{- $node := (include "cairn.csi" . | fromYaml).node }}
{{- $name := print (include "cairn.name" .) "-csi-node" }}
{{- $labels := include "cairn.csiLabels" (list . "node") }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  # Disks pause while no plugin runs. So the new pod starts first, and waits for the old one to end.
  updateStrategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  # The old pod stays if the new one exits at its start. A waiting pod has no socket that could be probed.
  minReadySeconds: 10
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}
      enableServiceLinks: false
      priorityClassName: system-node-critical
      # Linux's nbd driver answers netlink only in the machine's own network.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      terminationGracePeriodSeconds: 30
      nodeSelector: {{ merge (dict "kubernetes.io/os" "linux") ($node.nodeSelector | default dict) | toJson }}
      tolerations: [{ operator: Exists }]
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      containers:
        # One plugin serves, and the other takes over if that dies. A container cannot end, and so is not
        # restarted, while one of its tools waits for a disk that nobody serves.
        {{- range $container := list "cairn" "twin" }}
        - name: {{ $container }}
          image: {{ $.Values.image | quote }}
          imagePullPolicy: {{ $.Values.imagePullPolicy }}
          securityContext: { privileged: true, runAsUser: 0, runAsGroup: 0, readOnlyRootFilesystem: true }
          args:
            - csi
            - node
            - --machine=$(MACHINE)
            - --socket={{ $node.kubeletDir }}/plugins/volumes.cairn/csi.sock
            - --register={{ $node.kubeletDir }}/plugins_registry
            - --token-file=/etc/cairn-csi/token
          env:
            - name: MACHINE
              valueFrom:
                fieldRef: { fieldPath: spec.nodeName }
            {{- include "cairn.csiEnv" (list $ (include "cairn.csiAuthority" $)) | nindent 12 }}
          # The usual path would leave a file in the machine's /dev.
          terminationMessagePath: /tmp/termination-log
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{- toYaml $node.resources | nindent 12 }}
          volumeMounts:
            - { name: kubelet, mountPath: {{ $node.kubeletDir }}, mountPropagation: Bidirectional }
            - { name: devices, mountPath: /dev }
            - { name: records, mountPath: /run/cairn-volumes }
            - { name: modules, mountPath: /lib/modules, readOnly: true }
            - { name: credentials, mountPath: /etc/cairn-csi, readOnly: true }
            - { name: tmp, mountPath: /tmp }
        {{- end }}
      volumes:
        - name: kubelet
          hostPath: { path: {{ $node.kubeletDir }}, type: Directory }
        - name: devices
          hostPath: { path: /dev, type: Directory }
        - name: records
          hostPath: { path: /run/cairn-volumes, type: DirectoryOrCreate }
        - name: modules
          hostPath: { path: /lib/modules }
        - name: tmp
          emptyDir: { sizeLimit: 64Mi }
        {{- include "cairn.csiDriverCredentials" . | nindent 8 }}
{{- end }}
