{{- if ne (toString .Values.rolloutJob) "false" }}
{{- $name := include "quorate.name" . }}
{{- $account := printf "%s-rollout" $name }}
{{- $metadata := include "quorate.metadata" (dict "root" . "suffix" "rollout") }}
{{- $args := list "cluster" "rollout" $name (printf "--wait=%ss" (include "quorate.jobSeconds" .)) }}
{{- $pods := list }}
{{- range until (int .Values.size) }}
{{- $pods = append $pods (printf "%s-%d" $name .) }}
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- $metadata | nindent 2 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get], resourceNames: [{{ quote $name }}]}
  - {apiGroups: [""], resources: [pods], verbs: [get, delete], resourceNames: {{ toJson $pods }}}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create], resourceNames: {{ toJson $pods }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $account }}}
subjects:
  - {kind: ServiceAccount, name: {{ $account }}, namespace: {{ .Release.Namespace | quote }}}
---
# The job replaces outdated pods. As a PostSync hook, it would wait for the pods that it repairs.
{{ include "quorate.job" (dict "root" . "suffix" "rollout" "args" $args "retries" 0 "account" $account
  "helmHook" "post-upgrade,post-rollback" "argoHook" "Sync" "weight" 0) }}
{{- end }}
