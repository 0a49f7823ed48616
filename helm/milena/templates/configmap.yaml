{{- $topics := list }}
{{- range .Values.topics }}
{{- $config := dict }}
{{- range $key, $value := .config }}{{ $_ := set $config $key (include "milena.scalar" (list $key $value)) }}{{ end }}
{{- $topics = append $topics (set (omit . "config") "config" $config) }}
{{- end }}
{{- $declared := dict "topics" $topics }}
{{- if .Values.auth.acls }}{{ $_ := set $declared "acls" (.Values.acls | default list) }}{{ end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "milena.name" . }}-config
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "milena.labels" . | nindent 4 }}
data:
  {{- include "milena.files" . | nindent 2 }}
  declared.json: |
    {{ toJson $declared }}
