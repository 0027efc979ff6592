{{/* The StatefulSet of the members, without its update strategy. */}}
{{- define "quorate.statefulSet" -}}
{{- $name := include "quorate.name" . }}
{{- $domain := include "quorate.domain" . }}
{{- $selector := include "quorate.selector" . | fromYaml }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
{{- $hosts := list $name $service (printf "%s.svc" $service) (printf "%s.svc.%s" $service .Values.clusterDomain) }}
{{- $limits := dict "memory" (printf "%dMi" (int .Values.memoryMiB)) }}
{{- $resources := merge (.Values.resources | default dict | deepCopy) (dict "requests" .Values.requests "limits" $limits) }}
{{- $memory := include "quorate.quantity" $resources.limits.memory | float64 | int64 }}
{{- if lt $memory (mul 576 1048576) }}
{{- fail "resources.limits.memory must be at least 576Mi, in bytes, k, M, G, Ki, Mi or Gi" }}
{{- end }}
{{- range $kind, $request := $resources.requests }}
{{- $limit := get $resources.limits $kind }}
{{- if and $limit (gt (include "quorate.quantity" $request | float64) (include "quorate.quantity" $limit | float64)) }}
{{- fail (printf "the request of %v is above the limit of %v: set both resources.requests.%s and resources.limits.%s" $request $limit $kind $kind) }}
{{- end }}
{{- end }}
{{- if and (or (.Values.restore).at (.Values.restore).timeline) (not (.Values.restore).from) }}
{{- fail "restore.at and restore.timeline need restore.from" }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "quorate.metadata" (dict "root" .) | nindent 2 }}
spec:
  serviceName: {{ $name }}-members
  replicas: {{ .Values.size }}
  # No member is ready before the others run.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ toJson $selector }}
  template:
    metadata:
      labels: {{ merge dict $selector (.Values.podLabels | default dict) (.Values.commonLabels | default dict) | toJson }}
      {{- $scrape := dict "prometheus.io/scrape" "true" "prometheus.io/port" "2381" }}
      {{- with merge dict (.Values.podAnnotations | default dict) (and .Values.monitoring.annotations $scrape | default dict) }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "quorate.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if not (hasKey (.Values.affinity | default dict) "podAntiAffinity") }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{ toJson $selector }}
        {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- range . }}
        - {{ set (deepCopy .) "labelSelector" (.labelSelector | default (dict "matchLabels" $selector)) | toJson }}
        {{- end }}
      {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        - name: secret
          secret: {secretName: {{ include "quorate.secretName" . | quote }}, defaultMode: 0440}
        {{- with .Values.backup.keySecretName }}
        - name: backup-key
          secret: {secretName: {{ quote . }}, defaultMode: 0440}
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
      containers:
        - name: quorate
          image: {{ include "quorate.image" . | quote }}
          {{- include "quorate.container" . | nindent 10 }}
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: JOIN
              valueFrom: {configMapKeyRef: {name: {{ $name }}-members, key: join}}
            - {name: ETCDCTL_SECRET_FILE, value: /etc/quorate/quorate.secret}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          {{- with .Values.backup.secretName }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          args:
            - "--join=$(JOIN)"
            - "--secret-file=/etc/quorate/quorate.secret"
            - "--name=$(POD)"
            - "--data-dir=/var/lib/quorate/data"
            - "--initial-advertise-peer-urls=https://$(POD).{{ $domain }}:2380"
            - "--listen-metrics-urls=http://0.0.0.0:2381"
            - "--memory-limit-bytes={{ div (mul $memory 9) 10 }}"
            - {{ concat $hosts .Values.certificateHosts | join "," | printf "--certificate-hosts=%s" | quote }}
            {{- with .Values.backup.url }}
            - {{ printf "--backup-url=%s" . | quote }}
            {{- end }}
            {{- with .Values.backup.retention }}
            - {{ printf "--backup-retention=%s" . | quote }}
            {{- end }}
            {{- if .Values.backup.keySecretName }}
            - "--backup-key-file=/etc/quorate-backup/backup.key"
            {{- end }}
            {{- range $flag, $value := .Values.restore }}
            {{- if $value }}
            - {{ printf "--restore-%s=%s" $flag $value | quote }}
            {{- end }}
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            failureThreshold: 900
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            timeoutSeconds: 10
            failureThreshold: 6
          resources: {{ toJson $resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorate}
            - {name: secret, mountPath: /etc/quorate, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- if .Values.backup.keySecretName }}
            - {name: backup-key, mountPath: /etc/quorate-backup, readOnly: true}
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
  volumeClaimTemplates:
    # Kubernetes adds the first two fields, and Argo CD would report them as a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ eq . "-" | ternary "" . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size | quote }}
{{- end }}
