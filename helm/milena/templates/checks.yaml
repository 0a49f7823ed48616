{{- /* Rejects combinations of values. values.schema.json checks each value by itself. */}}
{{- $name := include "milena.name" . }}
{{- $values := .Values }}
{{- if gt (len $name) 41 }}
{{- fail "the name is longer than 41 characters, which is too long for its pods; set fullnameOverride" }}
{{- end }}
{{- if and $values.auth.users (not $values.tls.enabled) }}
{{- fail "auth.users requires tls.enabled, because nodes authenticate each other with their certificate" }}
{{- end }}
{{- if and $values.auth.acls (not $values.auth.users) }}
{{- fail "auth.acls requires auth.users" }}
{{- end }}
{{- range $values.auth.users }}
{{- if and .superUser (not $values.auth.acls) }}
{{- fail "superUser requires auth.acls; without ACLs, every user has all permissions" }}
{{- end }}
{{- end }}
{{- if and $values.auth.acls (hasKey $values.config "super.users") }}
{{- fail "super.users in config would lock the nodes out; set superUser in auth.users instead" }}
{{- end }}
{{- if and $values.tls.principal (not $values.auth.acls) }}
{{- fail "tls.principal requires auth.acls" }}
{{- end }}
{{- if and $values.console.tokenSecretName $values.auth.users }}
{{- fail "console.tokenSecretName cannot be combined with auth.users, who log in with their passwords" }}
{{- end }}
{{- with $values.tls }}
{{- if and (not .enabled) (or .secretName .issuerRef .principal .trustBundle.configMapName .trustBundle.secretName) }}
{{- fail "the values below tls require tls.enabled" }}
{{- end }}
{{- if and .trustBundle.configMapName .trustBundle.secretName }}
{{- fail "tls.trustBundle takes either configMapName or secretName" }}
{{- end }}
{{- if and .trustBundle.key (not (or .trustBundle.configMapName .trustBundle.secretName)) }}
{{- fail "tls.trustBundle.key requires configMapName or secretName" }}
{{- end }}
{{- if and .issuerRef .principal }}
{{- fail "tls.principal cannot be combined with tls.issuerRef, whose certificate has the subject CN=NAME" }}
{{- end }}
{{- end }}
{{- with $values.external }}
{{- if and (not .type) (or .domain .firstNodePort .annotations) }}
{{- fail "the values below external require external.type" }}
{{- end }}
{{- if and .loadBalancerSourceRanges (ne .type "LoadBalancer") }}
{{- fail "external.loadBalancerSourceRanges requires external.type=LoadBalancer" }}
{{- end }}
{{- if and .type $values.tls.issuerRef (not .domain) }}
{{- fail "external access with tls.issuerRef requires external.domain, so that the certificate can name the brokers" }}
{{- end }}
{{- end }}
{{- with $values.console }}
{{- if and (not .enabled) (or .tokenSecretName .hosts) }}
{{- fail "the values below console require console.enabled" }}
{{- end }}
{{- end }}
{{- with $values.mirror }}
{{- if and (not .from) (or .fromSecretName .toSecretName .topics .groups .standby .throttleBytesPerSecond .namesInMetrics .extraArgs .resources .podAnnotations) }}
{{- fail "the values below mirror require mirror.from" }}
{{- end }}
{{- end }}
{{- with $values.tieredStorage }}
{{- if and (not .url) (or .options .credentialsSecretName .backupIntervalMs) }}
{{- fail "the values below tieredStorage require tieredStorage.url" }}
{{- end }}
{{- /* On a volume of one pod, a broker would delete local segments that no other broker can read. */}}
{{- if hasPrefix "file://" .url }}
{{- $path := printf "%s/" (trimPrefix "file://" .url | clean) }}
{{- $isMounted := false }}
{{- range $values.extraVolumeMounts }}
{{- if hasPrefix (printf "%s/" (clean .mountPath)) $path }}{{ $isMounted = true }}{{ end }}
{{- end }}
{{- if not $isMounted }}
{{- fail "a file:// URL in tieredStorage.url must be on a shared volume in extraVolumeMounts" }}
{{- end }}
{{- end }}
{{- end }}
{{- /* The rendered keys are stored in a ConfigMap, which more accounts can read than a Secret. */}}
{{- $secret := `(?i)(password|secret|token|(access|account|private|keystore|sas).key|connection.string)$` }}
{{- range $keys := list $values.config $values.tieredStorage.options }}
{{- range $key, $value := $keys }}
{{- $isSecret := or (regexMatch $secret $key) (and (hasSuffix "sasl.jaas.config" $key) (regexMatch `(?i)(password|secret|user_\w+)\s*=` (toString $value))) }}
{{- if and $isSecret (not (kindIs "bool" $value)) (not (contains "${" (toString $value))) }}
{{- fail (printf "%s would be stored in a ConfigMap; pass it from a Secret with extraEnv, and write ${env:VARIABLE}" $key) }}
{{- end }}
{{- end }}
{{- end }}
{{- if and $values.rack.label (hasKey $values.config "broker.rack") }}
{{- fail "broker.rack in config requires an empty rack.label" }}
{{- end }}
{{- if and $values.rack.followerFetching (not $values.rack.label) (not (hasKey $values.config "broker.rack")) }}
{{- fail "rack.followerFetching requires rack.label" }}
{{- end }}
{{- if and $values.rack.followerFetching (hasKey $values.config "replica.selector.class") }}
{{- fail "rack.followerFetching sets replica.selector.class; remove that key from config" }}
{{- end }}
{{- with $values.controllers }}
{{- if and (not .separate) (or .nodeSelector .tolerations .affinity .priorityClassName) }}
{{- fail "the scheduling values below controllers require controllers.separate" }}
{{- end }}
{{- end }}
{{- with $values.serviceAccount }}
{{- if and (not .create) (or .annotations (not .name)) }}
{{- fail "serviceAccount.create=false requires serviceAccount.name, and cannot be combined with annotations" }}
{{- end }}
{{- end }}
{{- with $values.networkPolicy }}
{{- if and (not .enabled) (or .clients .metrics .extraIngress) }}
{{- fail "the values below networkPolicy require networkPolicy.enabled" }}
{{- end }}
{{- end }}
{{- if include "milena.ephemeral" . }}
{{- if and (eq (include "milena.voterCount" .) "1") (or $values.controllers.separate (gt (int $values.replicas) 1)) }}
{{- fail "storage.persistent=false requires one pod or at least three controllers, because a single controller loses the cluster when it restarts" }}
{{- end }}
{{- if $values.storage.className }}
{{- fail "storage.className requires storage.persistent" }}
{{- end }}
{{- end }}
{{- $topics := dict }}
{{- range $values.topics }}
{{- if hasKey $topics .name }}{{ fail (printf "topic %s is declared twice" .name) }}{{ end }}
{{- $_ := set $topics .name true }}
{{- if gt (int .replicationFactor) (int $values.replicas) }}
{{- fail (printf "the replicationFactor of topic %s exceeds the number of brokers" .name) }}
{{- end }}
{{- end }}
{{- if and $values.acls (not $values.auth.acls) }}
{{- fail "acls requires auth.acls" }}
{{- end }}
{{- range $values.acls }}
{{- if and (eq .resourceType "cluster") (ne .name "kafka-cluster") }}
{{- fail "the name in an ACL for the cluster must be kafka-cluster" }}
{{- end }}
{{- end }}
