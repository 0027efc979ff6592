# Members find each other here, also before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-members
  labels: {{ include "quorate.labels" . }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "quorate.labels" . }}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
---
# Clients use this service, which has only the voters that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name | quote }}
  labels: {{ include "quorate.labels" . }}
spec:
  selector: {{ include "quorate.labels" . }}
  ports:
    - {name: client, port: 2379}
{{- if .Values.monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  # The alert rules look for "quorate" in the name of the job.
  name: {{ .Release.Name }}-quorate
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  selector:
    matchLabels: {{ include "quorate.labels" . }}
  podMetricsEndpoints:
    - port: metrics
{{- end }}
