{{- $name := include "quorate.name" . }}

{{- /* Helm merges objects of the same name silently. Only .Release is shared by all dependencies. */}}
{{- $key := printf "quorate/%s" $name }}
{{- $owner := get .Release $key | default .Template.BasePath }}
{{- if ne $owner .Template.BasePath }}
{{- fail (printf "%s and %s both name their objects %s: give the new one its own nameOverride" (dir $owner) (dir .Template.BasePath) $name) }}
{{- end }}
{{- $_ := set .Release $key $owner }}

{{- /* Kubernetes would refuse these changes only after the resize job has removed voters. */}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- range ($installed.spec).volumeClaimTemplates }}
{{- if eq .metadata.name "data" }}
{{- $size := .spec.resources.requests.storage }}
{{- if ne (include "quorate.quantity" $size | ceil) (include "quorate.quantity" $.Values.storage.size | ceil) }}
{{- fail (printf "storage.size cannot change: keep %v, and edit each claim to get more space" $size) }}
{{- end }}
{{- $class := hasKey .spec "storageClassName" | ternary (.spec.storageClassName | default "-") "" }}
{{- if ne $class ($.Values.storage.className | default "") }}
{{- fail (printf "storage.className cannot change: keep %q" $class) }}
{{- end }}
{{- end }}
{{- end }}
