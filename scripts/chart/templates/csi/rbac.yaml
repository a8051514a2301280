{{/* A service account with its roles, from [ROOT, PART, RULES]. The rules are by the kind of role. */}}
{{- define "cairn.csiAccount" -}}
{{- $root := index . 0 }}
{{- $name := print (include "cairn.name" $root) "-csi-" (index . 1) }}
{{- $labels := include "cairn.csiLabels" . }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
{{- range $kind, $rules := index . 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
rules: {{- toYaml $rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ $name }} }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote $root.Release.Namespace }} }
{{- end }}
{{- end }}

{{- define "cairn.csiRules" -}}
node:
  ClusterRole:
    # The driver takes a volume only from a machine that Kubernetes has given up.
    - { apiGroups: [""], resources: [nodes], verbs: [get] }
    # The UID of this namespace tells one Kubernetes from another.
    - { apiGroups: [""], resources: [namespaces], resourceNames: [kube-system], verbs: [get] }
    # This Lease tells a Kubernetes from a copy that has its UID.
    - { apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [volumes.cairn], verbs: [get] }
controller:
  ClusterRole:
    - { apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [volumes.cairn], verbs: [get, create, update] }
    - { apiGroups: [""], resources: [nodes], verbs: [get] }
    - { apiGroups: [""], resources: [namespaces], resourceNames: [kube-system], verbs: [get] }
    - { apiGroups: [""], resources: [persistentvolumes], verbs: [get, list, watch, create, patch, delete] }
    - { apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, list, watch, update] }
    - { apiGroups: [""], resources: [persistentvolumeclaims/status], verbs: [patch] }
    - { apiGroups: [""], resources: [events], verbs: [create, patch] }
    - { apiGroups: [storage.k8s.io], resources: [storageclasses], verbs: [get, list, watch] }
    - { apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotclasses], verbs: [get, list, watch] }
    - { apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshots], verbs: [get, list, watch, update] }
    - { apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents], verbs: [get, list, watch, update, patch] }
    - { apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents/status], verbs: [update, patch] }
  Role:
    - { apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, create, update] }
{{- if include "cairn.hasNodes" . }}
access:
  Role:
    - { apiGroups: [""], resources: [secrets], resourceNames: [{{ include "cairn.name" . }}-csi], verbs: [get, patch] }
{{- end }}
{{- end }}

{{- if (.Values.csi).enabled }}
{{- range $part, $rules := include "cairn.csiRules" . | fromYaml }}
{{- include "cairn.csiAccount" (list $ $part $rules) }}
{{- end }}
{{- end }}
