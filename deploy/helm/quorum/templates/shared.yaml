apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-books
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quorum.labels" . | nindent 4 }}
data: {{ toJson .Values.files }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quorum.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # metrics matter most while a worker is not ready
  selector: {{- include "quorum.labels" . | nindent 4 }}
  ports:
    - {name: metrics, port: 9100, targetPort: metrics}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quorum.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "quorum.labels" . | nindent 6 }}
  policyTypes: [Ingress]
  {{- with .Values.metricsFrom }}
  ingress:
    - from: {{ toJson . }}
      ports: [{port: 9100}]
  {{- end }}
