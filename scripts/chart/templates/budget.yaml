{{- if include "cairn.hasNodes" . }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "cairn.name" . }}
  labels: {{- include "cairn.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  # A pod that is not ready may still vote, so it may go only while the others are ready.
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels: {{- include "cairn.labels" . | nindent 6 }}
{{- end }}
