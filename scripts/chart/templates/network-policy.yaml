{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "cairn.name" . }}
  labels: {{- include "cairn.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "cairn.labels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "cairn.labels" . | nindent 14 }}
        - podSelector:
            matchLabels: {{- include "cairn.backupLabels" . | nindent 14 }}
    {{- /* A rule with an empty `from` would admit everybody, so it is left out. */}}
    {{- with .Values.networkPolicy.clients }}
    - from: {{- toYaml . | nindent 8 }}
      ports:
        {{- range include "cairn.clientPorts" $ | fromYaml }}
        - port: {{ . }}
        {{- end }}
    {{- end }}
    {{- with .Values.networkPolicy.monitors }}
    - from: {{- toYaml . | nindent 8 }}
      ports:
        - port: 7102
    {{- end }}
    {{- if (.Values.csi).enabled }}
    - from:
        {{- range list "access" "controller" }}
        - podSelector:
            matchLabels: {{- include "cairn.csiLabels" (list $ .) | nindent 14 }}
        {{- end }}
        # The node plugin is in its machine's network, where no selector finds it.
        {{- range .Values.networkPolicy.machines }}
        - ipBlock: { cidr: {{ quote . }} }
        {{- end }}
      ports:
        - port: 7102
    {{- end }}
{{- end }}
