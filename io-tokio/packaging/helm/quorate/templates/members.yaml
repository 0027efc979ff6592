# The list is not in the pods' template, so that a new size restarts no member. It names each pod,
# because the service's own name leaves out one that is not scheduled, whatever data it has.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate.metadata" (dict "root" . "suffix" "members") | nindent 2 }}
data:
  join: {{ include "quorate.hosts" . | quote }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "quorate.metadata" (dict "root" .) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "quorate.selector" . }}
{{- /*
Chart 0.1.1 left rollingUpdate to Kubernetes' default, and OnDelete forbids that field. Helm 4's
server-side apply removes only fields that it has set. So the first upgrade of such a release sets
the field, to a value that replaces no pod, before it removes it. No other output needs a lookup.
*/}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "quorate.name" .) }}
{{- if (($installed.spec).updateStrategy).rollingUpdate }}
{{- range $installed.metadata.managedFields }}
{{- if and (eq .manager "helm") (eq .operation "Apply") }}
---
{{ include "quorate.statefulSet" $ }}
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 9}}
{{- end }}
{{- end }}
{{- end }}
---
{{ include "quorate.statefulSet" . }}
  # A rolling update would stop the last pod while another one is down. See rollout.yaml.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
