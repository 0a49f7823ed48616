{{- /* This hook brings its own account and files, because it runs before the release's resources are applied. */}}
{{- $name := printf "%s-before-upgrade" (include "milena.name" .) }}
{{- $rule := dict "apiGroups" (list "") "resources" (list "persistentvolumeclaims") "verbs" (list "list") }}
{{- $hook := dict "root" . "name" $name "account" $name "task" "before-upgrade" "events" "pre-upgrade,pre-rollback" "rule" $rule }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "milena.hookMetadata" $hook | nindent 2 }}
data: {{- include "milena.files" . | nindent 2 }}
{{- include "milena.hookAccount" $hook }}
{{- include "milena.hook" $hook }}
