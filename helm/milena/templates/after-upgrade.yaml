{{- /* A new cluster needs this hook only for its users. */}}
{{- $events := ternary "post-upgrade,post-rollback" "post-install,post-upgrade,post-rollback" (empty .Values.auth.users) }}
{{ include "milena.hook" (dict "root" . "task" "after-upgrade" "events" $events) }}
