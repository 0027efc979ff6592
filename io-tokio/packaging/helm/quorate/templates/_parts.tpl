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
{{- $image := .Values.image }}
{{- $repository := $image.repository }}
{{- with (.Values.global).imageRegistry }}
{{- $registry := printf "%s/" (trimSuffix "/" .) }}
{{- $path := regexReplaceAll "^(localhost|[^/]*[.:][^/]*)/" (trimPrefix $registry $repository) "" }}
{{- $repository = print $registry $path }}
{{- end }}
{{- /* Without toJson, a large number would get an exponent. */}}
{{- $tag := get $image "tag" | toJson | trimAll "\"" | default .Chart.AppVersion }}
{{- $repository }}{{ with $image.digest }}@{{ . }}{{ else }}:{{ $tag }}{{ end }}
{{- end }}

{{/* A quantity such as 1.5Gi or 100m, as a number without a unit. */}}
{{- define "quorate.quantity" -}}
{{- $units := dict "m" 1e-3 "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "E" 1e18
  "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 "Ei" 0x1p60 }}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) }}
{{- mulf (trimSuffix $unit (toString .)) (get $units $unit) }}
{{- end }}

{{/* The settings of a pod and of its container that members and jobs share. */}}
{{- define "quorate.pod" -}}
# A service named etcd would set variables that begin with ETCD_.
enableServiceLinks: false
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - {{ kindIs "string" . | ternary (dict "name" .) . | toJson }}
  {{- end }}
{{- end }}
{{- range $field, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $field }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- $context := .Values.podSecurityContext | default dict }}
{{- if ne (toString $context.enabled) "false" }}
securityContext: {{ omit $context "enabled" | toJson }}
{{- end }}
{{- end }}

{{- define "quorate.container" -}}
imagePullPolicy: {{ .Values.image.pullPolicy | quote }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}
