{{- $name := include "milena.name" . }}
{{- $events := "post-upgrade,post-rollback" }}
{{- /* An installation needs this hook only if it declares something, or continues an earlier cluster. */}}
{{- if or .Values.auth.users .Values.topics (lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-cluster" $name)) }}
{{- $events = printf "post-install,%s" $events }}
{{- end }}
{{- include "milena.hook" (dict "root" . "task" "after-upgrade" "account" (printf "%s-upgrade" $name) "events" $events) }}
