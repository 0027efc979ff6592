{{- if .Values.resizeJob }}
# Voters must leave the cluster before their pods end.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-resize
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 2
  template:
    spec:
      restartPolicy: Never
      {{- include "quorate.pod" . | nindent 6 }}
      containers:
        - name: resize
          {{- include "quorate.container" . | nindent 10 }}
          args:
            - "ctl"
            - "--endpoints={{ .Release.Name }}.{{ .Release.Namespace }}.svc:2379"
            - "--secret-file=/etc/quorate/quorate.secret"
            - "--command-timeout=1m"
            - "cluster"
            - "resize"
            - "{{ .Values.size }}"
            {{- range until (int .Values.size) }}
            - "--staying={{ $.Release.Name }}-{{ . }}"
            {{- end }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 128Mi}
          volumeMounts:
            - {name: secret, mountPath: /etc/quorate, readOnly: true}
{{- end }}
