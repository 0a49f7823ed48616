{{ include "milena.hook" (dict "root" . "task" "before-upgrade" "events" "pre-upgrade,pre-rollback") }}
