{{- if .Values.metrics.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "milena.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ merge (dict) .Values.metrics.serviceMonitor.labels (include "milena.labels" . | fromYaml) | toJson }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: milena
      app.kubernetes.io/instance: {{ .Release.Name | quote }}
      app.kubernetes.io/component: headless
  endpoints:
    - port: metrics
      interval: {{ .Values.metrics.serviceMonitor.interval }}
      {{- with .Values.metrics.passwordSecretName }}
      authorization:
        credentials: {name: {{ quote . }}, key: password}
      {{- end }}
{{- end }}
