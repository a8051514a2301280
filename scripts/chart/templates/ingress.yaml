{{- $ingress := .Values.ingress | default dict }}
{{- if or $ingress.s3Hosts $ingress.consoleHosts $ingress.websiteHosts }}
{{- $serviceHosts := concat ($ingress.s3Hosts | default list) ($ingress.consoleHosts | default list) }}
{{- range $ingress.websiteHosts }}
{{- if not ($.Values.website).enabled }}
{{- fail "ingress.websiteHosts needs website.enabled" }}
{{- end }}
{{- if has . $serviceHosts }}
{{- fail (printf "ingress.websiteHosts has %s, which is also a host of S3 or the console" .) }}
{{- end }}
{{- end }}
{{- if and $ingress.consoleHosts (not .Values.console.enabled) }}
{{- fail "ingress.consoleHosts needs console.enabled" }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "cairn.name" . }}
  labels: {{- include "cairn.labels" . | nindent 4 }}
  annotations: {{ $ingress.annotations | default dict | toJson }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with $ingress.tlsSecretName }}
  tls:
    - secretName: {{ quote . }}
      hosts: {{ concat $serviceHosts ($ingress.websiteHosts | default list) | toJson }}
  {{- end }}
  rules:
    {{- range $port, $hosts := dict "s3" $ingress.s3Hosts "console" $ingress.consoleHosts "website" $ingress.websiteHosts }}
    {{- range $hosts }}
    - host: {{ quote . }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ include "cairn.serviceName" $ }}
                port: { name: {{ $port }} }
    {{- end }}
    {{- end }}
{{- end }}
