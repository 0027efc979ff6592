{{- if (.Values.recover).enabled }}
{{- $endpoints := include "quorate.hosts" . | replace "," ":2379," | printf "--endpoints=%s:2379" }}
{{- $args := list $endpoints "cluster" "recover" (printf "--wait=%ss" (include "quorate.jobSeconds" .)) }}
{{- with .Values.recover.member }}
{{- $args = append $args . }}
{{- end }}
{{- if .Values.recover.force }}
{{- $args = append $args "--force" }}
{{- end }}
# The job changes nothing while the cluster has a leader. A rollback does not repeat it.
{{ include "quorate.job" (dict "root" . "suffix" "recover" "args" $args "retries" 0
  "helmHook" "pre-upgrade" "argoHook" "PreSync" "weight" -1) }}
{{- end }}
