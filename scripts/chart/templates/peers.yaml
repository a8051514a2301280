{{- if and (include "cairn.hasNodes" .) (not .Values.plainManifest) }}
# The list of nodes is no part of the pods, so a change of their number restarts none.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "cairn.name" . }}-peers
  labels: {{- include "cairn.labels" . | nindent 4 }}
  annotations:
    # The pods still need it during a rollback to a chart that lacks it.
    helm.sh/resource-policy: keep
data:
  peers: {{ include "cairn.peers" . | quote }}
  addresses: {{ include "cairn.addresses" . | quote }}
{{- end }}
