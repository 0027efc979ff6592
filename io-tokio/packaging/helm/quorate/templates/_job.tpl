{{- define "quorate.jobSeconds" -}}
{{ (.Values.jobs).timeoutSeconds | default 270 | int }}
{{- end }}

{{/*
A hook that runs `quorate ctl`. It takes root, suffix, helmHook, argoHook, weight, retries and args.
A job with an account talks to Kubernetes, and the others talk to the members.
*/}}
{{- define "quorate.job" -}}
{{- $values := .root.Values -}}
{{- $jobs := $values.jobs | default dict -}}
{{- $hook := dict
  "helm.sh/hook" .helmHook
  "helm.sh/hook-weight" (toString .weight)
  "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded"
  "argocd.argoproj.io/hook" .argoHook
  "argocd.argoproj.io/hook-delete-policy" "BeforeHookCreation,HookSucceeded" -}}
{{- /* With the members' labels, its pod would count for their services and disruption budget. */ -}}
{{- $labels := set (include "quorate.selector" .root | fromYaml) "app.kubernetes.io/name" "quorate-job" -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "quorate.metadata" (dict "root" .root "suffix" .suffix "annotations" $hook) | nindent 2 }}
spec:
  backoffLimit: {{ .retries }}
  # This ends a job whose pod never starts. A command that runs gives up earlier, and leaves its log.
  activeDeadlineSeconds: {{ add (include "quorate.jobSeconds" .root) 120 }}
  template:
    metadata:
      labels: {{ merge $labels ($jobs.podLabels | default dict) ($values.commonLabels | default dict) | toJson }}
      {{- with $jobs.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      restartPolicy: Never
      {{- include "quorate.pod" .root | nindent 6 }}
      {{- with ($values.affinity).nodeAffinity }}
      affinity: {nodeAffinity: {{ toJson . }}}
      {{- end }}
      {{- if .account }}
      serviceAccountName: {{ .account | quote }}
      {{- else }}
      automountServiceAccountToken: false
      volumes:
        - name: secret
          secret:
            secretName: {{ include "quorate.secretName" .root | quote }}
            defaultMode: 0440
            # Argo CD runs the job before the first installation, which may bring the Secret.
            optional: true
      {{- end }}
      containers:
        - name: {{ .suffix }}
          image: {{ $jobs.image | default (include "quorate.image" .root) | quote }}
          {{- include "quorate.container" .root | nindent 10 }}
          terminationMessagePolicy: FallbackToLogsOnError
          args:
            - "ctl"
            {{- if not .account }}
            - "--secret-file=/etc/quorate/quorate.secret"
            {{- end }}
            {{- range .args }}
            - {{ quote . }}
            {{- end }}
          resources:
            {{- with $jobs.resources }}
            {{- toYaml . | nindent 12 }}
            {{- else }}
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 128Mi}
            {{- end }}
          {{- if not .account }}
          volumeMounts:
            - {name: secret, mountPath: /etc/quorate, readOnly: true}
          {{- end }}
{{- end }}
