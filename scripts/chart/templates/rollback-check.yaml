{{- if include "cairn.hasNodes" . }}
{{- $name := include "cairn.name" . }}
{{- $next := printf "%s-%d" $name (int .Values.nodes) }}
# A rollback renders no template, so this Job refuses one that would stop members.
# `helm template` prints it too, and a Job cannot be changed, so other values give it another name.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-rollback-keeps-members-{{ list .Values .Chart.Version | toJson | sha256sum | trunc 6 }}
  annotations:
    helm.sh/hook: pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 600
  ttlSecondsAfterFinished: 3600
  template:
    spec:
      automountServiceAccountToken: false
      {{- include "cairn.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: check
          {{- include "cairn.container" . | nindent 10 }}
          command:
            - sh
            - -c
            - |
              getent hosts {{ $next }}.{{ include "cairn.domain" . }} || exit 0
              echo "This rollback would stop {{ $next }}. Run 'cairn node remove' for each pod from there on, and then pass --no-hooks."
              echo "Or give it up with 'helm rollback {{ .Release.Name }}', since Helm refuses upgrades while a rollback is pending."
              exit 1
          resources:
            requests: { cpu: 10m, memory: 16Mi }
            limits: { memory: 64Mi }
{{- end }}
