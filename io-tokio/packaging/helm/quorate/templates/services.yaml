# Members find each other here, also before they are ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "quorate.metadata" (dict "root" . "suffix" "members") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "quorate.selector" . }}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
---
# Clients use this service, which has only the voters that are ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "quorate.metadata" (dict "root" . "annotations" (.Values.service).annotations) | nindent 2 }}
spec:
  {{- with (.Values.service).type }}
  type: {{ . }}
  {{- end }}
  selector: {{ include "quorate.selector" . }}
  ports:
    - {name: client, port: 2379}
{{- if .Values.monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  # The alert rules look for "quorate" in the name of the job.
  {{- include "quorate.metadata" (dict "root" . "suffix" "quorate" "labels" .Values.monitoring.labels) | nindent 2 }}
spec:
  selector:
    matchLabels: {{ include "quorate.selector" . }}
  podMetricsEndpoints:
    - port: metrics
{{- end }}
