{{- define "cairn.backupContainer" -}}
{{ include "cairn.container" . }}
envFrom:
  - secretRef: { name: {{ .Values.backup.secretName | quote }} }
env:
  - { name: CAIRN_CLUSTER, value: {{ include "cairn.addresses" . | quote }} }
  - name: CAIRN_TOKEN
    valueFrom:
      secretKeyRef:
        name: {{ include "cairn.secretName" . | quote }}
        key: {{ ternary "admin-token" "secret" .Values.tokens.admin }}
  {{- include "cairn.clientTls" . | indent 2 }}
resources: {{- toYaml .Values.backup.resources | nindent 2 }}
volumeMounts:
  - { name: tmp, mountPath: /tmp }
  {{- if .Values.tls.secretName }}
  - { name: tls, mountPath: /etc/cairn-tls, readOnly: true }
  {{- end }}
  {{- if .Values.backup.claimName }}
  - { name: backups, mountPath: /backups }
  {{- end }}
  {{- if .Values.backup.drill }}
  - { name: drill, mountPath: /drill }
  {{- end }}
{{- end }}

{{- if .Values.backup.enabled }}
{{- $backup := .Values.backup }}
{{- range $isFirst := list false true }}
---
{{- if $isFirst }}
# This one never runs by itself. A Job made from it begins the repository.
{{- else }}
# This one fails if the repository is gone, instead of beginning another.
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "cairn.name" $ }}-{{ if $isFirst }}first-{{ end }}backup
  labels: {{- include "cairn.backupLabels" $ | nindent 4 }}
spec:
  schedule: {{ $backup.schedule | quote }}
  suspend: {{ $isFirst }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # The last attempt comes after the lock of a killed one has ended.
      backoffLimit: 5
      template:
        metadata:
          labels: {{- include "cairn.backupLabels" $ | nindent 12 }}
        spec:
          automountServiceAccountToken: false
          {{- include "cairn.pod" $ | nindent 10 }}
          restartPolicy: Never
          initContainers:
            - name: create
              args: [backup, create, --to, {{ $backup.target | quote }}{{ if $isFirst }}, --init{{ end }}]
              {{- include "cairn.backupContainer" $ | nindent 14 }}
            {{- if $backup.drill }}
            - name: drill
              args: [backup, drill, --from, {{ $backup.target | quote }}, --dir, /drill]
              {{- include "cairn.backupContainer" $ | nindent 14 }}
            {{- end }}
          containers:
            - name: prune
              args:
                - backup
                - prune
                - {{ print "--from=" $backup.target | quote }}
                - --keep=1
                {{- range $period, $count := $backup.keep }}
                {{- if $count }}
                - --keep-{{ $period }}={{ int $count }}
                {{- end }}
                {{- end }}
                - --yes
              {{- include "cairn.backupContainer" $ | nindent 14 }}
          volumes:
            - name: tmp
              emptyDir: { sizeLimit: 64Mi }
            {{- with $.Values.tls.secretName }}
            - name: tls
              secret: { secretName: {{ quote . }}, defaultMode: 0440 }
            {{- end }}
            {{- if $backup.drill }}
            - name: drill
              {{- with $backup.drillClaimName }}
              persistentVolumeClaim: { claimName: {{ quote . }} }
              {{- else }}
              emptyDir: {}
              {{- end }}
            {{- end }}
            {{- with $backup.claimName }}
            - name: backups
              persistentVolumeClaim: { claimName: {{ quote . }} }
            {{- end }}
{{- end }}
{{- end }}
