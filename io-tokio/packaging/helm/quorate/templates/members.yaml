{{- $name := .Release.Name }}
{{- $domain := include "quorate.domain" . }}
{{- $pods := list }}
{{- range until (int .Values.size) }}
{{- $pods = append $pods (printf "%s-%d.%s" $name . $domain) }}
{{- end }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
{{- $hosts := list $name $service (printf "%s.svc" $service) (printf "%s.svc.%s" $service .Values.clusterDomain) }}
# The list is not in the pods' template, so that a new size restarts no member. It names each pod,
# because the service's own name leaves out one that is not scheduled, whatever data it has.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-members
  labels: {{ include "quorate.labels" . }}
data:
  join: {{ join "," $pods | quote }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name | quote }}
  labels: {{ include "quorate.labels" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "quorate.labels" . }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name | quote }}
  labels: {{ include "quorate.labels" . }}
spec:
  serviceName: {{ $name }}-members
  replicas: {{ .Values.size }}
  # No member is ready before the others run.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ include "quorate.labels" . }}
  template:
    metadata:
      labels: {{ include "quorate.labels" . }}
      {{- if .Values.monitoring.annotations }}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "2381"}
      {{- end }}
    spec:
      {{- include "quorate.pod" . | nindent 6 }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{ include "quorate.labels" . }}
      containers:
        - name: quorate
          {{- include "quorate.container" . | nindent 10 }}
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: JOIN
              valueFrom: {configMapKeyRef: {name: {{ $name }}-members, key: join}}
            - {name: ETCDCTL_SECRET_FILE, value: /etc/quorate/quorate.secret}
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
            - "--memory-limit-bytes={{ div (mul .Values.memoryMiB 1048576 9) 10 }}"
            - {{ concat $hosts .Values.certificateHosts | join "," | printf "--certificate-hosts=%s" | quote }}
            {{- with .Values.backup.url }}
            - {{ printf "--backup-url=%s" . | quote }}
            {{- end }}
            {{- with .Values.backup.retention }}
            - {{ printf "--backup-retention=%s" . | quote }}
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
          resources:
            requests: {{ toJson .Values.requests }}
            limits: {memory: {{ int .Values.memoryMiB }}Mi}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorate}
            - {name: secret, mountPath: /etc/quorate, readOnly: true}
            - {name: tmp, mountPath: /tmp}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size | quote }}
