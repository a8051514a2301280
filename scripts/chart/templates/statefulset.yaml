{{- if include "cairn.hasNodes" . }}
{{- $name := include "cairn.name" . }}
{{- $tls := .Values.tls }}
{{- $tlsMode := include "cairn.tlsMode" . }}
{{- $dataDirs := list }}
{{- range .Values.dataDisks }}
{{- $dataDirs = append $dataDirs (print "/disks/" .name) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "cairn.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.nodes }}
  # An ordered start works too, but would not start a lost pod while an earlier one is broken.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels: {{- include "cairn.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "cairn.labels" . | nindent 8 }}
        {{- if not .Values.oneNodePerMachine }}
        cairn/shares-machine: "true"
        {{- end }}
        {{- with omit .Values.podLabels "app.kubernetes.io/name" "app.kubernetes.io/instance" }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        # The file of CAIRN_CONFIG. Unlike a ConfigMap, it changes with each pod in its turn.
        cairn/config: | {{- include "cairn.config" . | trim | nindent 10 }}
        {{- if not .Values.plainManifest }}
        # A member reads its peers only when it starts, so new host names must replace the pods.
        cairn/domain: {{ include "cairn.domain" . }}
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- if .Values.s3.kubernetesAudience }}
      # A node needs this token to fetch the keys with which Kubernetes signs the tokens of pods.
      {{- end }}
      automountServiceAccountToken: {{ not (empty .Values.s3.kubernetesAudience) }}
      {{- include "cairn.pod" . | nindent 6 }}
      # A week, for which preStop may wait until the cluster can do without the node.
      terminationGracePeriodSeconds: 604800
      # The pod's first process then collects the merge's processes if their parent dies.
      shareProcessNamespace: true
      {{- if .Values.oneNodePerMachine }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "cairn.labels" . | nindent 18 }}
                # Otherwise the old pods would keep the new ones away once this rule is turned off.
                matchExpressions: [{ key: cairn/shares-machine, operator: DoesNotExist }]
      {{- end }}
      {{- if .Values.zones.enabled }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {{- include "cairn.labels" . | nindent 14 }}
      {{- end }}
      {{- if .Values.restore.enabled }}
      initContainers:
        - name: restore
          {{- include "cairn.container" . | nindent 10 }}
          command:
            - sh
            - -c
            - | {{- .Files.Get "files/restore.sh" | trim | nindent 14 }}
          envFrom:
            # A node that has its data must start without this Secret too.
            - secretRef: { name: {{ .Values.backup.secretName | quote }}, optional: true }
          env:
            - name: CAIRN_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: CAIRN_PEERS
              {{ include "cairn.listValue" (list . "peers") }}
            - name: ADDRESSES
              {{ include "cairn.listValue" (list . "addresses") }}
            - { name: TARGET, value: {{ .Values.backup.target | quote }} }
            - { name: BACKUP, value: {{ int .Values.restore.backup | default "" | quote }} }
            {{- if .Values.restore.trial }}
            - { name: IS_TRIAL, value: "1" }
            {{- end }}
            {{- if include "cairn.hasAutoTls" . }}
            - { name: MAY_LACK_AUTHORITY, value: "1" }
            {{- end }}
            {{- include "cairn.clientTls" . | indent 12 }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: tmp, mountPath: /tmp }
            {{- if $tls.secretName }}
            - { name: tls, mountPath: /etc/cairn-tls, readOnly: true }
            {{- end }}
            {{- if .Values.backup.claimName }}
            - { name: backups, mountPath: /backups }
            {{- end }}
      {{- end }}
      containers:
        - name: cairn
          {{- include "cairn.container" . | nindent 10 }}
          env:
            - name: CAIRN_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: CAIRN_PEERS
              {{ include "cairn.listValue" (list . "peers") }}
            {{- if not .Values.plainManifest }}
            # A node that has no cluster yet follows this file, so a first install can be corrected.
            - { name: CAIRN_PEERS_FILE, value: /etc/cairn-peers/peers }
            # For `cairn node remove`: the readiness probe fails three times within this time.
            - { name: CAIRN_NOTICE, value: 20s }
            {{- end }}
            - { name: CAIRN_SECRET_FILE, value: /etc/cairn/secret }
            - { name: CAIRN_CONFIG, value: /etc/cairn-config/config.toml }
            {{- range $token, $isOn := .Values.tokens }}
            {{- if $isOn }}
            - { name: CAIRN_{{ upper $token }}_TOKEN_FILE, value: /etc/cairn/{{ $token }}-token }
            {{- end }}
            {{- end }}
            {{- if .Values.sealKeySecretName }}
            - { name: CAIRN_SEAL_KEY_FILE, value: /etc/cairn-seal/seal-key }
            {{- end }}
            {{- if $tls.auto }}
            - { name: CAIRN_TLS, value: auto }
            {{- end }}
            {{- if include "cairn.hasAutoTls" . }}
            {{- if .Values.plainManifest }}
            - name: NAMESPACE
              valueFrom:
                fieldRef: { fieldPath: metadata.namespace }
            {{- end }}
            - { name: CAIRN_TLS_NAMES, value: {{ include "cairn.tlsNames" . | quote }} }
            {{- end }}
            {{- if $tls.secretName }}
            - { name: CAIRN_TLS_CERT, value: /etc/cairn-tls/tls.crt }
            - { name: CAIRN_TLS_KEY, value: /etc/cairn-tls/tls.key }
            {{- with $tls.caKey }}
            - { name: CAIRN_TLS_CA, value: {{ print "/etc/cairn-tls/" . | quote }} }
            {{- end }}
            {{- end }}
            {{- if $tls.clientCaPorts }}
            - { name: CAIRN_TLS_CLIENT_CA, value: {{ print "/etc/cairn-tls/" $tls.clientCaKey | quote }} }
            {{- end }}
            {{- if not .Values.plainManifest }}
            # These settings go with an empty variable. Tokens and TLS go through CAIRN_CONFIG.
            {{ include "cairn.setting" (list "CAIRN_S3_ACCESS_KEY_FILE" .Values.s3.secretName "/etc/cairn-s3/access-key") }}
            {{ include "cairn.setting" (list "CAIRN_S3_SECRET_KEY_FILE" .Values.s3.secretName "/etc/cairn-s3/secret-key") }}
            {{ include "cairn.setting" (list "CAIRN_S3_IDENTITIES_FILE" .Values.s3.identitiesSecretName "/etc/cairn-identities/identities.yaml") }}
            {{ include "cairn.setting" (list "CAIRN_S3_KUBERNETES_AUDIENCE" .Values.s3.kubernetesAudience .Values.s3.kubernetesAudience) }}
            {{ include "cairn.setting" (list "CAIRN_CONSOLE" .Values.console.enabled "1") }}
            {{ include "cairn.setting" (list "CAIRN_WEBSITE_PORT" (.Values.website).enabled "7108") }}
            {{- $publicDirs := list }}
            {{- range $tls.publicSecretNames }}{{ $publicDirs = append $publicDirs (print "/etc/cairn-public/" .) }}{{ end }}
            - { name: CAIRN_PUBLIC_CERTS, value: {{ join "," $publicDirs | quote }} }
            - { name: CAIRN_S3_BUCKETS, value: {{ join "," .Values.s3.buckets | quote }} }
            - { name: CAIRN_DATA_DIRS, value: {{ join "," $dataDirs | quote }} }
            {{- if .Values.zones.enabled }}
            # Kubernetes copies this label from the machine to the pod.
            - name: CAIRN_ZONE
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" }
            {{- else }}
            - { name: CAIRN_ZONE, value: "" }
            {{- end }}
            {{- end }}
            {{- range $name, $value := .Values.extraEnv }}
            - { name: {{ quote $name }}, value: {{ quote $value }} }
            {{- end }}
          ports:
            - { name: peer, containerPort: 7101 }
            {{- range $port, $number := include "cairn.clientPorts" . | fromYaml }}
            - { name: {{ $port }}, containerPort: {{ $number }} }
            {{- end }}
          {{- $isAlive := printf "httpGet: { path: /livez, port: admin, scheme: %s }" (ternary "HTTP" "HTTPS" (eq $tlsMode "off")) }}
          {{- if eq $tlsMode "unset" }}
          # A new cluster has TLS, and one from before 0.9.0 may have none.
          {{- $isAlive = include "cairn.probeEitherWay" "/livez" }}
          {{- end }}
          {{- if has "admin" $tls.clientCaPorts }}
          # The kubelet has no client certificate, so it only opens a connection.
          {{- $isAlive = "tcpSocket: { port: admin }" }}
          {{- end }}
          startupProbe:
            {{- $isAlive | nindent 12 }}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 300
            terminationGracePeriodSeconds: 35
          livenessProbe:
            {{- $isAlive | nindent 12 }}
            timeoutSeconds: 10
            failureThreshold: 6
            terminationGracePeriodSeconds: 35
          readinessProbe:
            {{- if eq $tlsMode "unset" }}
            {{- include "cairn.probeEitherWay" "/readyz" | nindent 12 }}
            periodSeconds: 2
            {{- else if ne $tlsMode "off" }}
            # Unlike the kubelet, this command verifies the certificate, so a wrong one stops a rollout.
            exec: { command: [cairn, node, probe, --readyz] }
            periodSeconds: 5
            {{- else }}
            httpGet: { path: /readyz, port: admin }
            periodSeconds: 2
            {{- end }}
            timeoutSeconds: 5
          lifecycle:
            # The node serves until the Service has stopped sending clients to it, and the cluster can do
            # without it. `cairn status` says why it waits. If the command fails, the pod stops.
            preStop:
              exec:
                command: [sh, -c, 'sleep 5; exec cairn node drain "$CAIRN_NAME" --stopping --timeout 167h']
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: secret, mountPath: /etc/cairn, readOnly: true }
            - { name: config, mountPath: /etc/cairn-config, readOnly: true }
            {{- if not .Values.plainManifest }}
            - { name: peers, mountPath: /etc/cairn-peers, readOnly: true }
            {{- end }}
            - { name: tmp, mountPath: /tmp }
            {{- if $tls.secretName }}
            - { name: tls, mountPath: /etc/cairn-tls, readOnly: true }
            {{- end }}
            {{- range $at, $secret := $tls.publicSecretNames }}
            - { name: public-{{ $at }}, mountPath: {{ print "/etc/cairn-public/" $secret | quote }}, readOnly: true }
            {{- end }}
            {{- if .Values.sealKeySecretName }}
            - { name: seal, mountPath: /etc/cairn-seal, readOnly: true }
            {{- end }}
            {{- if .Values.s3.secretName }}
            - { name: s3, mountPath: /etc/cairn-s3, readOnly: true }
            {{- end }}
            {{- if .Values.s3.identitiesSecretName }}
            - { name: identities, mountPath: /etc/cairn-identities, readOnly: true }
            {{- end }}
            {{- range .Values.dataDisks }}
            - { name: {{ .name }}, mountPath: /disks/{{ .name }} }
            {{- end }}
      volumes:
        - name: secret
          secret: { secretName: {{ include "cairn.secretName" . | quote }}, defaultMode: 0440 }
        - name: config
          downwardAPI:
            items:
              - path: config.toml
                fieldRef: { fieldPath: "metadata.annotations['cairn/config']" }
        - name: tmp
          emptyDir: { sizeLimit: 64Mi }
        {{- if not .Values.plainManifest }}
        - name: peers
          configMap: { name: {{ $name }}-peers }
        {{- end }}
        {{- with $tls.secretName }}
        - name: tls
          secret: { secretName: {{ quote . }}, defaultMode: 0440 }
        {{- end }}
        {{- /* A certificate may be issued only once the nodes answer. */}}
        {{- range $at, $secret := $tls.publicSecretNames }}
        - name: public-{{ $at }}
          secret: { secretName: {{ quote $secret }}, defaultMode: 0440, optional: true }
        {{- end }}
        {{- with .Values.sealKeySecretName }}
        - name: seal
          secret: { secretName: {{ quote . }}, defaultMode: 0440 }
        {{- end }}
        {{- with .Values.s3.secretName }}
        - name: s3
          secret: { secretName: {{ quote . }}, defaultMode: 0440 }
        {{- end }}
        {{- with .Values.s3.identitiesSecretName }}
        - name: identities
          secret: { secretName: {{ quote . }}, defaultMode: 0440 }
        {{- end }}
        {{- if and .Values.restore.enabled .Values.backup.claimName }}
        - name: backups
          persistentVolumeClaim: { claimName: {{ .Values.backup.claimName | quote }} }
        {{- end }}
  volumeClaimTemplates:
    {{- range prepend .Values.dataDisks (merge (dict "name" "data") .Values.storage) }}
    - metadata:
        name: {{ .name }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ .size }} }
    {{- end }}
{{- end }}
