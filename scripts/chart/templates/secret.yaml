{{- if and (include "cairn.hasNodes" .) (not .Values.secretName) }}
{{- $name := include "cairn.secretName" . }}
{{- $existing := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
# Helm keeps these values across upgrades. A tool that renders without the cluster draws new ones,
# and Kubernetes then refuses them, because the Secret is immutable. Set `secretName` for such a tool.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "cairn.labels" . | nindent 4 }}
  annotations:
    # The claims outlive the release too.
    helm.sh/resource-policy: keep
immutable: true
data:
  {{- range $key := list "secret" "admin-token" "read-token" "log-token" }}
  {{ $key }}: {{ get $existing $key | default (randAlphaNum 48 | b64enc) }}
  {{- end }}
{{- end }}
