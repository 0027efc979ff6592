{{- define "quorate.labels" -}}
{app.kubernetes.io/name: quorate, app.kubernetes.io/instance: {{ .Release.Name | quote }}}
{{- end }}

{{/* The domain below which each pod has its name. */}}
{{- define "quorate.domain" -}}
{{ .Release.Name }}-members.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The settings of a pod and of its container that members and the job share. */}}
{{- define "quorate.pod" -}}
automountServiceAccountToken: false
# A service named etcd would set variables that begin with ETCD_.
enableServiceLinks: false
serviceAccountName: {{ .Values.serviceAccountName | quote }}
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
securityContext: {{ toJson .Values.podSecurityContext }}
volumes:
  - name: tmp
    emptyDir: {}
  - name: secret
    secret:
      secretName: {{ .Values.secretName | default .Release.Name | quote }}
      defaultMode: 0440
{{- end }}

{{- define "quorate.container" -}}
image: {{ printf "%s:%v" .Values.image.repository .Values.image.tag | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy | quote }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}
