{{- if (.Values.csi).enabled }}
{{- $csi := include "cairn.csi" . | fromYaml }}
{{- $name := print (include "cairn.name" .) "-csi-controller" }}
{{- $labels := include "cairn.csiLabels" (list . "controller") }}
{{- $sidecarArgs := dict
  "provisioner" (list "--extra-create-metadata" "--default-fstype=ext4")
  "resizer" (list "--handle-volume-inuse-error=false")
  "snapshotter" (list "--feature-gates=CSIVolumeGroupSnapshot=false") }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  # Mounted volumes do not need it.
  replicas: 1
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}
      {{- include "cairn.pod" . | nindent 6 }}
      containers:
        - name: cairn
          {{- include "cairn.container" . | nindent 10 }}
          args: [csi, controller, --socket=/csi/csi.sock, --token-file=/etc/cairn-csi/token]
          env: {{- include "cairn.csiEnv" (list . (include "cairn.csiAuthority" .)) | nindent 12 }}
          resources: {{- toYaml $csi.controller.resources | nindent 12 }}
          volumeMounts:
            - { name: socket, mountPath: /csi }
            - { name: credentials, mountPath: /etc/cairn-csi, readOnly: true }
            - { name: tmp, mountPath: /tmp }
        {{- range $sidecar, $args := $sidecarArgs }}
        {{- $image := print (trimSuffix "/" (toString $csi.sidecars.registry)) "/" (get $csi.sidecars $sidecar) }}
        - name: {{ $sidecar }}
          {{- include "cairn.container" (dict "Values" (dict "image" $image "imagePullPolicy" $.Values.imagePullPolicy)) | nindent 10 }}
          # The election keeps out an old pod that still runs on a machine that was cut off.
          args: {{ concat (list "--csi-address=/csi/csi.sock" "--timeout=60s" "--leader-election") $args | toJson }}
          resources: {{- toYaml $csi.controller.resources | nindent 12 }}
          volumeMounts:
            - { name: socket, mountPath: /csi }
        {{- end }}
      volumes:
        - name: socket
          emptyDir: {}
        - name: tmp
          emptyDir: { sizeLimit: 64Mi }
        {{- include "cairn.csiDriverCredentials" . | nindent 8 }}
{{- end }}
