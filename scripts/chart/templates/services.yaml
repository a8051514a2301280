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
  name: {{ include "cairn.name" . }}
  labels: {{- include "cairn.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "cairn.labels" . | nindent 4 }}
  ports:
    {{- range $name, $port := include "cairn.clientPorts" . | fromYaml }}
    - { name: {{ $name }}, port: {{ $port }} }
    {{- end }}
