{{- if include "cairn.hasNodes" . }}
# The nodes' own names. They must resolve before a node is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "cairn.name" . }}-nodes
  labels: {{- include "cairn.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "cairn.labels" . | nindent 4 }}
  ports:
    - { name: peer, port: 7101 }
    - { name: admin, port: 7102 }
    - { name: log, port: 7103 }
---
# The address for clients, which leads to the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "cairn.serviceName" . }}
  labels: {{- include "cairn.labels" . | nindent 4 }}
spec:
  selector: {{- include "cairn.labels" . | nindent 4 }}
  ports:
    {{- range $name, $port := include "cairn.clientPorts" . | fromYaml }}
    {{- if eq $name "s3" }}
    - { name: s3, port: {{ include "cairn.s3Port" $ }}, targetPort: {{ $port }} }
    {{- else if eq (toString $port) (include "cairn.s3Port" $) }}
    {{- fail (printf "service.s3Port is the port of %s" $name) }}
    {{- else }}
    - { name: {{ $name }}, port: {{ $port }} }
    {{- end }}
    {{- end }}
{{- with .Values.outside }}
{{- if .type }}
{{- $ports := include "cairn.clientPorts" $ | fromYaml }}
---
# The address outside Kubernetes, with only the chosen ports.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "cairn.name" $ }}-outside
  labels: {{- include "cairn.labels" $ | nindent 4 }}
  annotations: {{ toJson .annotations }}
spec:
  type: {{ .type }}
  {{- with .sourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector: {{- include "cairn.labels" $ | nindent 4 }}
  ports:
    {{- range .ports }}
    - { name: {{ . }}, port: {{ get $ports . | required (printf "outside.ports has %s, which is not enabled" .) }} }
    {{- end }}
{{- end }}
{{- end }}
{{- end }}
