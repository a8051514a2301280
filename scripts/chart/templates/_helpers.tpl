{{/*
The name of the StatefulSet. A pod's name is its node's, which has at most 32 characters.
A release name that does not fit is shortened, and a hash keeps it apart from similar ones.
*/}}
{{- define "cairn.name" -}}
{{- $name := ternary .Release.Name (print "cairn-" .Release.Name) (hasPrefix "cairn" .Release.Name) -}}
{{- if or (gt (len $name) 29) (contains "." $name) -}}
{{ $name | replace "." "-" | trunc 22 | trimAll "-" }}-{{ sha256sum $name | trunc 6 }}
{{- else -}}
{{ $name }}
{{- end -}}
{{- end }}

{{/* Not empty unless the release has only the CSI driver, for a cluster elsewhere. */}}
{{- define "cairn.hasNodes" -}}
{{ if not ((.Values.csi).external).addresses }}true{{ end }}
{{- end }}

{{/* The labels that select the nodes' pods. Kubernetes cannot change them later. */}}
{{- define "cairn.labels" -}}
app.kubernetes.io/name: cairn
{{- if not .Values.plainManifest }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}
{{- end }}

{{/* The labels of the backup's pods, which no Service or budget may select. */}}
{{- define "cairn.backupLabels" -}}
app.kubernetes.io/name: cairn-backup
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* `helm upgrade --reuse-values` from an earlier chart has no `service`. */}}
{{- define "cairn.serviceName" -}}
{{ (.Values.service).name | default (include "cairn.name" .) }}
{{- end }}

{{- define "cairn.s3Port" -}}
{{ (.Values.service).s3Port | default 7105 }}
{{- end }}

{{- define "cairn.secretName" -}}
{{ .Values.secretName | default (print (include "cairn.name" .) "-generated") }}
{{- end }}

{{/* What follows a pod's name in its host name. */}}
{{- define "cairn.domain" -}}
{{ include "cairn.name" . }}-nodes
{{- if not .Values.plainManifest }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}{{ end }}
{{- end }}

{{- define "cairn.peers" -}}
{{- range $number := until (int .Values.nodes) -}}
{{- $node := printf "%s-%d" (include "cairn.name" $) $number -}}
{{ if $number }},{{ end }}{{ $node }}={{ $node }}.{{ include "cairn.domain" $ }}
{{- end -}}
{{- end }}

{{/* The value of a variable, from [ROOT, KEY], where the key is `peers` or `addresses`. */}}
{{- define "cairn.listValue" -}}
{{- $root := index . 0 -}}
{{- if $root.Values.plainManifest -}}
value: {{ include (print "cairn." (index . 1)) $root }}
{{- else -}}
valueFrom: { configMapKeyRef: { name: {{ include "cairn.name" $root }}-peers, key: {{ index . 1 }} } }
{{- end -}}
{{- end }}

{{/*
Where the nodes' certificates come from: `secret`, `auto`, `off`, or `unset`, which leaves it to the nodes.
A release that has turned TLS off stays so, if Helm can see it.
*/}}
{{- define "cairn.tlsMode" -}}
{{- if .Values.tls.secretName -}}
secret
{{- else if kindIs "bool" .Values.tls.auto -}}
{{ ternary "auto" "off" .Values.tls.auto }}
{{- else -}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "cairn.name" .) -}}
{{- $config := dig "spec" "template" "metadata" "annotations" "cairn/config" "" $running -}}
{{ ternary "off" "unset" (contains "\nauto = \"\"" $config) }}
{{- end -}}
{{- end }}

{{/* Not empty if the nodes are their own authority, or are so in a new cluster. */}}
{{- define "cairn.hasAutoTls" -}}
{{ if has (include "cairn.tlsMode" .) (list "auto" "unset") }}true{{ end }}
{{- end }}

{{/* A probe of a node that may have TLS or none, for a path. The kubelet's own probe needs the scheme. */}}
{{- define "cairn.probeEitherWay" -}}
{{- $curl := "curl -fsSk --noproxy '*' --max-time 10" -}}
exec:
  command:
    - sh
    - -c
    - {{ $curl }} http://127.0.0.1:7102{{ . }} || {{ $curl }} https://127.0.0.1:7102{{ . }}
{{- end }}

{{/* The names under which clients reach any node, as CAIRN_TLS_NAMES takes them. */}}
{{- define "cairn.tlsNames" -}}
{{- $service := include "cairn.serviceName" . -}}
{{- $inNamespace := print $service "." (ternary "$(NAMESPACE)" .Release.Namespace .Values.plainManifest) -}}
{{- $names := list $service $inNamespace (print $inNamespace ".svc") (print $inNamespace ".svc." .Values.clusterDomain) -}}
{{ concat $names (.Values.tls.names | default list) | join "," }}
{{- end }}

{{/* The nodes' admin addresses, as CAIRN_CLUSTER takes them. Without a scheme, a command finds it out. */}}
{{- define "cairn.addresses" -}}
{{- $scheme := get (dict "secret" "https://" "auto" "https://" "off" "http://") (include "cairn.tlsMode" .) -}}
{{- range $number := until (int .Values.nodes) -}}
{{ if $number }},{{ end }}{{ $scheme }}
{{- include "cairn.name" $ }}-{{ $number }}.{{ include "cairn.domain" $ }}:7102
{{- end -}}
{{- end }}

{{/* The ports for clients, by name. */}}
{{- define "cairn.clientPorts" -}}
admin: 7102
log: 7103
s3: 7105
etcd: 7106
{{- if .Values.nbd.enabled }}
nbd: 7104
{{- end }}
{{- if .Values.console.enabled }}
console: 7107
{{- end }}
{{- if (.Values.website).enabled }}
website: 7108
{{- end }}
{{- end }}

{{/* The file of CAIRN_CONFIG. It always names the chart's own keys, so that a rollback resets them. */}}
{{- define "cairn.config" -}}
{{- $nbd := .Values.nbd.enabled -}}
{{- $mode := include "cairn.tlsMode" . -}}
{{- $listen := dict "nbd" (ternary "0.0.0.0:7104" "127.0.0.1:7104" $nbd) "nbdAllowPlain" (and $nbd (eq $mode "off")) -}}
{{- $_ := set $listen "nbdAllowAnyone" (and $nbd .Values.nbd.allowAnyone | default "") -}}
{{- /* An existing cluster without TLS must keep this key for its NBD port. */ -}}
{{- if and $nbd (eq $mode "unset") }}{{ $_ := unset $listen "nbdAllowPlain" }}{{ end -}}
{{- $tls := dict "clientCaPorts" (.Values.tls.clientCaPorts | default "") -}}
{{- /* An empty string removes its key. Without a separate admin token, the secret is no join token. */ -}}
{{- range $token, $setting := dict "admin" "join" "read" "read" "log" "log" -}}
{{- if not (get $.Values.tokens $token) -}}
{{- range list (print $setting "Token") (print $setting "TokenFile") (print "old" (title $setting) "Token") -}}
{{- $_ := set $listen . "" -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $off := list -}}
{{- if not .Values.tls.secretName }}{{ $off = list "cert" "key" "clientCert" "clientKey" }}{{ end -}}
{{- if not (include "cairn.hasAutoTls" .) }}{{ $off = concat $off (list "auto" "names" "lifetimeMs") }}{{ end -}}
{{- if not (and .Values.tls.secretName .Values.tls.caKey) }}{{ $off = append $off "ca" }}{{ end -}}
{{- if not .Values.tls.clientCaPorts }}{{ $off = concat $off (list "clientCa" "clientCertAuth") }}{{ end -}}
{{- range $off }}{{ $_ := set $tls . "" }}{{ end -}}
{{- range $section, $table := mergeOverwrite (dict "listen" $listen "tls" $tls) .Values.config }}
[{{ $section }}]
{{- range $key, $value := $table }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* The settings that the nodes' pods and the backup's share. */}}
{{- define "cairn.pod" -}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- if and .Values.userId (not (.Capabilities.APIVersions.Has "security.openshift.io/v1")) }}
  runAsUser: {{ int .Values.userId }}
  runAsGroup: {{ int .Values.userId }}
  fsGroup: {{ int .Values.userId }}
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $.Values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* The settings that all containers share. */}}
{{- define "cairn.container" -}}
image: {{ .Values.image | quote }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: { drop: [ALL] }
{{- end }}

{{/* The variables with which a command outside a node's directory speaks TLS. */}}
{{- define "cairn.clientTls" -}}
{{- if and .Values.tls.secretName .Values.tls.caKey }}
- { name: CAIRN_CA, value: /etc/cairn-tls/{{ .Values.tls.caKey }} }
{{- end }}
{{- if has "admin" .Values.tls.clientCaPorts }}
- { name: CAIRN_CERT, value: /etc/cairn-tls/tls.crt }
- { name: CAIRN_KEY, value: /etc/cairn-tls/tls.key }
{{- end }}
{{- end }}

{{/* A variable of a node, from [NAME, IS_ON, VALUE]. An empty one removes its setting. */}}
{{- define "cairn.setting" -}}
- { name: {{ index . 0 }}, value: {{ if index . 1 }}{{ index . 2 | quote }}{{ else }}""{{ end }} }
{{- end }}
