{{/* A value as the user wrote it. The arguments are a list of the key and the value. Helm reads all numbers as floats,
and would print 1000000 as 1e+06. YAML reads `off` as false. */}}
{{- define "milena.scalar" -}}
{{- $key := first . }}
{{- $value := last . }}
{{- if and (kindIs "float64" $value) (eq (floor $value) $value) }}
{{- if or (ge $value 9007199254740992.0) (le $value -9007199254740992.0) }}
{{- fail (printf "%s is too large for Helm to read exactly; put the number in quotes, or use --set-string" $key) }}
{{- end }}
{{- int64 $value }}
{{- else if and (eq $key "balancer.mode") (kindIs "bool" $value) }}
{{- if $value }}{{ fail "balancer.mode must be off, on-join or continuous" }}{{ end -}}
off
{{- else if and (eq $key "broker.demotion.mode") (kindIs "bool" $value) }}
{{- if $value }}{{ fail "broker.demotion.mode must be act, disks, report or off" }}{{ end -}}
off
{{- else }}
{{- toString $value }}
{{- end }}
{{- end }}

{{/* A dictionary as a properties file. */}}
{{- define "milena.properties" -}}
{{- range $key, $value := . -}}
{{ $key }}={{ include "milena.scalar" (list $key $value) | replace "\\" "\\\\" | replace "\n" "\\n" | replace "\r" "\\r" }}
{{ end -}}
{{- end }}

{{/* The keys that nodes and their clients share, as YAML. */}}
{{- define "milena.commonKeys" -}}
config.providers: dir,env
config.providers.dir.class: org.apache.kafka.common.config.provider.DirectoryConfigProvider
config.providers.env.class: org.apache.kafka.common.config.provider.EnvVarConfigProvider
{{- if .Values.tls.enabled }}
ssl.keystore.type: PEM
ssl.keystore.key: ${dir:/etc/milena/tls:tls.key}
ssl.keystore.certificate.chain: ${dir:/etc/milena/tls:tls.crt}
ssl.truststore.type: PEM
{{- $bundle := .Values.tls.trustBundle }}
{{- if or $bundle.configMapName $bundle.secretName }}
ssl.truststore.certificates: ${dir:/etc/milena/trust:{{ $bundle.key | default "ca.crt" }}}
{{- else }}
ssl.truststore.certificates: ${dir:/etc/milena/tls:ca.crt}
{{- end }}
{{- end }}
{{- end }}

{{/* The keys of all nodes, as YAML. The init container adds those that differ between pods. */}}
{{- define "milena.nodeKeys" -}}
{{- $name := include "milena.name" . }}
{{- $internal := ternary "SSL" "PLAINTEXT" .Values.tls.enabled }}
{{- $client := ternary $internal "SASL_SSL" (empty .Values.auth.users) }}
{{- $controllers := list }}
{{- range until (int (include "milena.voterCount" .)) }}
{{- $set := ternary (printf "%s-controller" $name) $name $.Values.controllers.separate }}
{{- $controllers = append $controllers (printf "%s-%d.%s:9093" $set . (include "milena.domain" $)) }}
{{- end }}
{{- $factor := min 3 .Values.replicas }}
{{- $inSync := max 1 (sub $factor 1) }}
{{ include "milena.commonKeys" . }}
controller.quorum.bootstrap.servers: {{ join "," $controllers }}
controller.listener.names: CONTROLLER
inter.broker.listener.name: INTERNAL
listener.security.protocol.map: CLIENT:{{ $client }},EXTERNAL:{{ $client }},INTERNAL:{{ $internal }},CONTROLLER:{{ $internal }}
default.replication.factor: {{ $factor }}
min.insync.replicas: {{ $inSync }}
offsets.topic.replication.factor: {{ $factor }}
transaction.state.log.replication.factor: {{ $factor }}
transaction.state.log.min.isr: {{ $inSync }}
share.coordinator.state.topic.replication.factor: {{ $factor }}
share.coordinator.state.topic.min.isr: {{ $inSync }}
balancer.mode: on-join
{{- /* If a pod without a quorum exited, the kubelet would delay its next start by up to five minutes. */}}
initial.broker.registration.timeout.ms: "2147483647"
metrics.listener: ":9404"
{{- if .Values.metrics.passwordSecretName }}
metrics.password: ${env:MILENA_METRICS_PASSWORD}
{{- else if .Values.auth.users }}
metrics.hide.names: true
{{- end }}
{{- if .Values.tls.enabled }}
listener.name.internal.ssl.client.auth: required
listener.name.controller.ssl.client.auth: required
{{- /* The CA may also issue the certificates of other workloads. */}}
listener.name.internal.ssl.client.own.subject.only: true
listener.name.controller.ssl.client.own.subject.only: true
{{- /* All nodes share the files. A node that refused a new CA would be cut off from each one that restarts. */}}
ssl.allow.ca.changes: true
{{- end }}
{{- if .Values.auth.acls }}
{{- $superUsers := list (.Values.tls.principal | default (printf "CN=%s" $name)) }}
{{- range .Values.auth.users }}{{ if .superUser }}{{ $superUsers = append $superUsers .name }}{{ end }}{{ end }}
authorizer.class.name: org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users: {{ printf "User:%s" (join ";User:" $superUsers) | quote }}
{{- end }}
{{- with .Values.tieredStorage }}
{{- if .url }}
remote.storage.url: {{ quote .url }}
{{- end }}
{{- range $option, $value := .options }}
remote.storage.option.{{ $option }}: {{ include "milena.scalar" (list $option $value) | toJson }}
{{- end }}
{{- if .backupIntervalMs }}
remote.storage.backup.interval.ms: {{ include "milena.scalar" (list "tieredStorage.backupIntervalMs" .backupIntervalMs) | quote }}
{{- end }}
{{- end }}
{{- end }}

{{- define "milena.brokerKeys" -}}
{{- $scheme := ternary "https://" "" .Values.tls.enabled }}
{{ include "milena.nodeKeys" . }}
{{- if .Values.rack.followerFetching }}
replica.selector.class: org.apache.kafka.common.replica.RackAwareReplicaSelector
{{- end }}
{{- if .Values.auth.users }}
sasl.enabled.mechanisms: SCRAM-SHA-512,SCRAM-SHA-256
{{- range $listener := ternary (list "client") (list "client" "external") (empty .Values.external.type) }}
{{- range list "scram-sha-512" "scram-sha-256" }}
listener.name.{{ $listener }}.{{ . }}.sasl.jaas.config: org.apache.kafka.common.security.scram.ScramLoginModule required;
{{- end }}
{{- end }}
{{- end }}
{{- if and .Values.tls.enabled (not .Values.auth.users) (or .Values.console.enabled .Values.schemaRegistry.enabled) }}
{{- /* The default would be INTERNAL, which accepts only certificates. */}}
console.login.listener: CLIENT
{{- end }}
{{- if .Values.console.enabled }}
console.listener: "{{ $scheme }}:9080"
console.hosts: {{ prepend .Values.console.hosts (include "milena.serviceHosts" .) | join "," | quote }}
{{- if .Values.console.tokenSecretName }}
console.token: ${env:MILENA_CONSOLE_TOKEN}
{{- end }}
{{- end }}
{{- if .Values.schemaRegistry.enabled }}
schema.registry.listener: "{{ $scheme }}:8081"
schema.registry.advertised.listener: {{ $scheme | default "http://" }}${env:MILENA_POD}.{{ include "milena.domain" . }}:8081
schema.registry.hosts: {{ include "milena.serviceHosts" . }}
{{- end }}
{{- end }}

{{/* The properties file of a role. The arguments are the root and the role. */}}
{{- define "milena.file" -}}
{{- $template := ternary "milena.brokerKeys" "milena.nodeKeys" (eq .role "broker") }}
{{- $keys := include $template .root | fromYaml }}
{{- with $keys.Error }}{{ fail . }}{{ end }}
{{- range $key, $value := .root.Values.config }}{{ $_ := set $keys $key $value }}{{ end }}
{{- include "milena.properties" $keys }}
{{- end }}

{{/* The properties files, as the data of a ConfigMap. */}}
{{- define "milena.files" -}}
{{- $client := include "milena.commonKeys" . | fromYaml }}
{{- $_ := set $client "security.protocol" (ternary "SSL" "PLAINTEXT" .Values.tls.enabled) }}
{{- $_ = set $client "socket.connection.setup.timeout.ms" 5000 -}}
broker.properties: |
  {{- include "milena.file" (dict "root" . "role" "broker") | trim | nindent 2 }}
{{- if .Values.controllers.separate }}
controller.properties: |
  {{- include "milena.file" (dict "root" . "role" "controller") | trim | nindent 2 }}
{{- end }}
client.properties: |
  {{- include "milena.properties" $client | trim | nindent 2 }}
{{- end }}
