{{- $client := include "milena.commonKeys" . | fromYaml }}
{{- $_ := set $client "security.protocol" (ternary "SSL" "PLAINTEXT" .Values.tls.enabled) }}
{{- $_ = set $client "socket.connection.setup.timeout.ms" 5000 }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "milena.name" . }}-config
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "milena.labels" . | nindent 4 }}
data:
  broker.properties: |
    {{- include "milena.file" (dict "root" . "role" "broker") | trim | nindent 4 }}
  {{- if .Values.controllers.separate }}
  controller.properties: |
    {{- include "milena.file" (dict "root" . "role" "controller") | trim | nindent 4 }}
  {{- end }}
  client.properties: |
    {{- include "milena.properties" $client | trim | nindent 4 }}
