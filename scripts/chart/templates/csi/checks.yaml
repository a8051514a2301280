{{- /* The refusals of the values under `csi`. This file has no output. */ -}}
{{- $csi := include "cairn.csi" . | fromYaml }}
{{- $class := $csi.storageClass }}

{{- if and $csi.enabled (not $csi.sidecars.registry) }}
{{- fail "csi.enabled needs csi.sidecars.registry: the folder sig-storage of the Kubernetes project's registry, or your mirror of it" }}
{{- end }}

{{- if ne (empty $csi.external.addresses) (empty $csi.external.secretName) }}
{{- fail "csi.external.addresses and csi.external.secretName need each other" }}
{{- end }}

{{- if $csi.external.addresses }}
{{- if not $csi.enabled }}
{{- fail "csi.external needs csi.enabled" }}
{{- end }}
{{- if lookup "apps/v1" "StatefulSet" .Release.Namespace (include "cairn.name" .) }}
{{- fail "csi.external would stop this release's nodes. Install the driver as another release" }}
{{- end }}
{{- range $key := list "backup" "restore" "networkPolicy" "monitoring" "ingress" "outside" }}
{{- with get $.Values $key }}
{{- if or .enabled .podMonitor .rules .dashboard .s3Hosts .consoleHosts .type }}
{{- fail (printf "with csi.external this release has no nodes, so it cannot have %s" $key) }}
{{- end }}
{{- end }}
{{- end }}

{{- else if $csi.enabled }}
{{- $running := lookup "storage.k8s.io/v1" "StorageClass" "" $class.name }}
{{- $isMarked := eq (dig "metadata" "annotations" "storageclass.kubernetes.io/is-default-class" "" $running) "true" }}
{{- range prepend .Values.dataDisks (merge (dict "name" "data") .Values.storage) }}
{{- if or (eq (toString .className) $class.name) (and (or $class.isDefault $isMarked) (not .className)) }}
{{- fail (printf "the nodes' claim %s would be of the class %s, and Cairn cannot keep its own data on its volumes. Give it another className" .name $class.name) }}
{{- end }}
{{- end }}
{{- with .Values.backup.claimName }}
{{- if eq (dig "spec" "storageClassName" "" (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace .)) $class.name }}
{{- fail (printf "backup.claimName is of the class %s, so the backups would be lost with the cluster" $class.name) }}
{{- end }}
{{- end }}
{{- if and (has "admin" .Values.tls.clientCaPorts) (not $csi.clientTlsSecretName) }}
{{- fail "with admin in tls.clientCaPorts, csi.enabled needs csi.clientTlsSecretName" }}
{{- end }}
{{- if and .Values.networkPolicy.enabled (not .Values.networkPolicy.machines) }}
{{- fail "with networkPolicy.enabled, csi.enabled needs networkPolicy.machines, or no machine could reach its volumes" }}
{{- end }}
{{- end }}
