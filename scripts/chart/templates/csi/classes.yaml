{{- if (.Values.csi).enabled }}
{{- $class := (include "cairn.csi" . | fromYaml).storageClass }}
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: volumes.cairn
  labels: {{- include "cairn.csiLabels" (list . "driver") | nindent 4 }}
spec:
  # The cluster itself decides which machine may write.
  attachRequired: false
  fsGroupPolicy: File
  volumeLifecycleModes: [Persistent]
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ quote $class.name }}
  labels: {{- include "cairn.csiLabels" (list . "driver") | nindent 4 }}
  {{- if $class.isDefault }}
  annotations:
    storageclass.kubernetes.io/is-default-class: "true"
  {{- end }}
provisioner: volumes.cairn
allowVolumeExpansion: true
reclaimPolicy: {{ $class.reclaimPolicy }}
{{- with $class.parameters }}
parameters:
  {{- range $key, $value := . }}
  {{ $key }}: {{ quote $value }}
  {{- end }}
{{- end }}
{{- if include "cairn.hasSnapshotKinds" . }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: {{ quote $class.name }}
  labels: {{- include "cairn.csiLabels" (list . "driver") | nindent 4 }}
  annotations:
    # Each driver has a default of its own.
    snapshot.storage.kubernetes.io/is-default-class: "true"
driver: volumes.cairn
deletionPolicy: Delete
{{- end }}
{{- end }}
