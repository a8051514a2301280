{{/* The values under `csi`. The defaults are here too, since `--reuse-values` from an earlier chart has none. */}}
{{- define "cairn.csi" -}}
{{ mergeOverwrite (include "cairn.csiDefaults" . | fromYaml) (.Values.csi | default dict) | toYaml }}
{{- end }}

{{- define "cairn.csiDefaults" -}}
storageClass: { name: cairn, reclaimPolicy: Delete }
sidecars:
  provisioner: csi-provisioner:v6.4.1
  resizer: csi-resizer:v2.3.1
  snapshotter: csi-snapshotter:v8.7.1
external: { caKey: ca-cert.pem }
controller:
  resources:
    requests: { cpu: 10m, memory: 64Mi }
node:
  kubeletDir: /var/lib/kubelet
  resources:
    requests: { cpu: 50m, memory: 128Mi }
{{- end }}

{{/* The labels of a part of the driver, from [ROOT, PART]. The nodes' Services and budget select none. */}}
{{- define "cairn.csiLabels" -}}
app.kubernetes.io/name: cairn-csi
app.kubernetes.io/instance: {{ (index . 0).Release.Name | quote }}
app.kubernetes.io/component: {{ index . 1 }}
{{- end }}

{{- define "cairn.hasSnapshotKinds" -}}
{{ if .Capabilities.APIVersions.Has "snapshot.storage.k8s.io/v1" }}true{{ end }}
{{- end }}

{{/* The Secret and the key that have the cluster's authority, or nothing if the driver needs none. */}}
{{- define "cairn.csiAuthority" -}}
{{- $external := (include "cairn.csi" . | fromYaml).external -}}
{{- if $external.addresses -}}
{{- if and $external.caKey (contains "https://" (join "," $external.addresses)) -}}
{{ dict "name" $external.secretName "key" $external.caKey | toYaml }}
{{- end -}}
{{- else if include "cairn.hasAutoTls" . -}}
{{ dict "name" (print (include "cairn.name" .) "-csi") "key" "ca-cert.pem" | toYaml }}
{{- else if and .Values.tls.secretName .Values.tls.caKey -}}
{{ dict "name" .Values.tls.secretName "key" .Values.tls.caKey | toYaml }}
{{- end -}}
{{- end }}

{{/* The variables with which a pod reaches the cluster, from [ROOT, AUTHORITY]. */}}
{{- define "cairn.csiEnv" -}}
{{- $root := index . 0 -}}
{{- $addresses := ($root.Values.csi.external).addresses | default list | join "," -}}
- { name: CAIRN_CLUSTER, value: {{ $addresses | default (include "cairn.addresses" $root) | quote }} }
{{- if index . 1 }}
- { name: CAIRN_CA, value: /etc/cairn-csi/ca-cert.pem }
{{- end }}
{{- if $root.Values.csi.clientTlsSecretName }}
- { name: CAIRN_CERT, value: /etc/cairn-csi/tls.crt }
- { name: CAIRN_KEY, value: /etc/cairn-csi/tls.key }
{{- end }}
{{- end }}

{{/*
The volume for /etc/cairn-csi, from [ROOT, AUTHORITY, TOKEN]. The last two have a Secret's name and key.
It names every key, so a pod sees no other, and does not start before they exist.
*/}}
{{- define "cairn.csiCredentials" -}}
- name: credentials
  projected:
    defaultMode: 0440
    sources:
      {{- range $path, $from := dict "ca-cert.pem" (index . 1) "token" (index . 2) }}
      {{- with $from }}
      - secret:
          name: {{ quote .name }}
          items: [{ key: {{ quote .key }}, path: {{ $path }} }]
      {{- end }}
      {{- end }}
      {{- with (index . 0).Values.csi.clientTlsSecretName }}
      - secret:
          name: {{ quote . }}
          items: [{ key: tls.crt, path: tls.crt }, { key: tls.key, path: tls.key }]
      {{- end }}
{{- end }}

{{/* That volume for the controller and the node plugin, with the token for volumes. */}}
{{- define "cairn.csiDriverCredentials" -}}
{{- $own := print (include "cairn.name" .) "-csi" -}}
{{- $token := dict "name" ((.Values.csi.external).secretName | default $own) "key" "token" -}}
{{ include "cairn.csiCredentials" (list . (include "cairn.csiAuthority" . | fromYaml) $token) }}
{{- end }}
