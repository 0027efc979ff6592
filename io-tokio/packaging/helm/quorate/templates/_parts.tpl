{{/*
`helm upgrade --reuse-values` hides the defaults of values that the installed chart did not have.
So templates must work without them, and read nested ones as (.Values.restore).from.
*/}}

{{/* The claims have this name, too: another default would start releases on empty volumes. */}}
{{- define "quorate.name" -}}
{{- $name := .Values.fullnameOverride | default (list .Release.Name .Values.nameOverride | compact | join "-") }}
{{- if gt (len $name) 52 }}
{{- fail (printf "Kubernetes makes no pods for %s: set fullnameOverride to at most 52 characters" $name) }}
{{- end }}
{{- $name }}
{{- end }}

{{/* Kubernetes refuses a change of these labels. */}}
{{- define "quorate.selector" -}}
{app.kubernetes.io/name: quorate, app.kubernetes.io/instance: {{ include "quorate.name" . | quote }}}
{{- end }}

{{/* The metadata of an object. It takes root, and optionally suffix, labels and annotations. */}}
{{- define "quorate.metadata" -}}
{{- $values := .root.Values -}}
{{- $selector := include "quorate.selector" .root | fromYaml -}}
name: {{ list (include "quorate.name" .root) .suffix | compact | join "-" | quote }}
namespace: {{ .root.Release.Namespace | quote }}
labels: {{ merge dict (.labels | default dict) $selector ($values.commonLabels | default dict) | toJson }}
{{- with merge dict (.annotations | default dict) ($values.commonAnnotations | default dict) }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The domain below which each pod has its name. */}}
{{- define "quorate.domain" -}}
{{ include "quorate.name" . }}-members.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The host names of all pods, separated by commas. */}}
{{- define "quorate.hosts" -}}
{{- range until (int .Values.size) }}
{{- if . }},{{ end }}{{ include "quorate.name" $ }}-{{ . }}.{{ include "quorate.domain" $ }}
{{- end }}
{{- end }}

{{- define "quorate.secretName" -}}
{{ .Values.secretName | default (include "quorate.name" .) }}
{{- end }}

{{- define "quorate.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag }}
{{- end }}

{{/* The bytes of a quantity such as 1.5Gi. */}}
{{- define "quorate.bytes" -}}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 }}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) }}
{{- mulf (trimSuffix $unit (toString .)) (get $units $unit) | int64 }}
{{- end }}

{{/* The settings of a pod and of its container that members and jobs share. */}}
{{- define "quorate.pod" -}}
# A service named etcd would set variables that begin with ETCD_.
enableServiceLinks: false
{{- with .Values.image.pullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- range $field, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $field }}: {{ toJson $value }}
{{- end }}
{{- end }}
securityContext: {{ toJson .Values.podSecurityContext }}
{{- end }}

{{- define "quorate.container" -}}
imagePullPolicy: {{ .Values.image.pullPolicy | quote }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}
