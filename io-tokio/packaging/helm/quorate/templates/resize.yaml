{{- if .Values.resizeJob }}
{{- $name := include "quorate.name" . }}
{{- $size := int .Values.size }}
{{- $endpoint := printf "--endpoints=%s.%s.svc:2379" $name .Release.Namespace }}
{{- $args := list $endpoint "--command-timeout=20s" "cluster" "resize" $size }}
{{- range until $size }}
{{- $args = append $args (printf "--staying=%s-%d" $name .) }}
{{- end }}
{{- /* The largest size is 9, so this list is never empty. The last dot keeps the resolver from asking the node's DNS. */}}
{{- range untilStep $size 10 1 }}
{{- $args = append $args (printf "--optional-without=%s-%d.%s." $name . (include "quorate.domain" $)) }}
{{- end }}
# `kubectl apply` does not wait for this job: use the chart's script `apply`, which does.
# Voters must leave the cluster before their pods end. If no pod ends, the job needs no cluster.
{{ include "quorate.job" (dict "root" . "suffix" "resize" "args" $args "retries" 2
  "helmHook" "pre-upgrade,pre-rollback" "argoHook" "PreSync" "weight" 0) }}
{{- end }}
