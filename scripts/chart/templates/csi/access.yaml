{{- if and (.Values.csi).enabled (include "cairn.hasNodes" .) }}
{{- $name := print (include "cairn.name" .) "-csi" }}
{{- $labels := include "cairn.csiLabels" (list . "access") }}
{{- /* A cluster that is its own authority proves that to the admin token. */}}
{{- $authority := ternary "" (include "cairn.csiAuthority" .) (eq (include "cairn.hasAutoTls" .) "true") }}
{{- $adminToken := dict "name" (include "cairn.secretName" .) "key" (ternary "admin-token" "secret" .Values.tokens.admin) }}
# Only the running cluster can make the driver's token and print its authority, so the pod below fills this in.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
---
# This pod has the admin token, so that no pod of the driver needs it. It listens on no port.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-access
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: 1
  strategy: { type: Recreate }
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}-access
      {{- include "cairn.pod" . | nindent 6 }}
      containers:
        - name: access
          {{- include "cairn.container" . | nindent 10 }}
          command:
            - sh
            - -c
            - |
              trap exit TERM
              while :; do
                if sh -c "$0"; then sleep 60; else sleep 3; fi &
                wait
              done
            - | {{- .Files.Get "files/csi-access.sh" | trim | nindent 14 }}
          env:
            - { name: NAME, value: {{ $name }} }
            - { name: ACCOUNT, value: /var/run/secrets/kubernetes.io/serviceaccount }
            - { name: ADMIN_TOKEN_FILE, value: /etc/cairn-csi/token }
            - { name: HAS_OWN_AUTHORITY, value: {{ include "cairn.hasAutoTls" . | quote }} }
            {{- include "cairn.csiEnv" (list . $authority) | nindent 12 }}
          resources:
            requests: { cpu: 10m, memory: 64Mi }
          volumeMounts:
            - { name: credentials, mountPath: /etc/cairn-csi, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: tmp
          emptyDir: { sizeLimit: 64Mi }
        {{- include "cairn.csiCredentials" (list . (fromYaml $authority) $adminToken) | nindent 8 }}
{{- end }}
