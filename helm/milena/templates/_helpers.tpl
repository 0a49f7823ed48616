{{/* `helm upgrade --reuse-values` keeps the defaults of the installed chart, so a value that the previous chart lacks
can be missing. */}}

{{- define "milena.name" -}}
{{- $default := ternary .Release.Name (printf "%s-milena" .Release.Name) (contains "milena" .Release.Name) -}}
{{- .Values.fullnameOverride | default $default -}}
{{- end }}

{{- define "milena.domain" -}}
{{ include "milena.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The host names of the client Service, separated by commas. */}}
{{- define "milena.serviceHosts" -}}
{{- $name := include "milena.name" . -}}
{{- $qualified := printf "%s.%s" $name .Release.Namespace -}}
{{ $name }},{{ $qualified }},{{ $qualified }}.svc,{{ $qualified }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "milena.tlsSecret" -}}
{{ .Values.tls.secretName | default (printf "%s-tls" (include "milena.name" .)) }}
{{- end }}

{{- define "milena.tlsMounts" -}}
{{- if .Values.tls.enabled -}}
- {name: tls, mountPath: /etc/milena/tls, readOnly: true}
{{- end }}
{{- if or .Values.tls.trustBundle.configMapName .Values.tls.trustBundle.secretName }}
- {name: trust, mountPath: /etc/milena/trust, readOnly: true}
{{- end }}
{{- end }}

{{/* The arguments are the root, and whether the pod starts without the sources. */}}
{{- define "milena.tlsVolumes" -}}
{{- $optional := ternary ", optional: true" "" .optional }}
{{- if .root.Values.tls.enabled -}}
- {name: tls, secret: {secretName: {{ include "milena.tlsSecret" .root | quote }}{{ $optional }}}}
{{- end }}
{{- with .root.Values.tls.trustBundle.configMapName }}
- {name: trust, configMap: {name: {{ quote . }}{{ $optional }}}}
{{- end }}
{{- with .root.Values.tls.trustBundle.secretName }}
- {name: trust, secret: {secretName: {{ quote . }}{{ $optional }}}}
{{- end }}
{{- end }}

{{- define "milena.serviceAccount" -}}
{{ .Values.serviceAccount.name | default (include "milena.name" .) }}
{{- end }}

{{/* "true" if the nodes have no persistent volumes, and otherwise empty. */}}
{{- define "milena.ephemeral" -}}
{{ if not .Values.storage.persistent }}true{{ end }}
{{- end }}

{{/* As in Docker, the first part of a repository is a registry if it looks like a host name. */}}
{{- define "milena.image" -}}
{{- $image := .Values.image }}
{{- $repository := $image.repository }}
{{- with (.Values.global).imageRegistry }}
{{- $repository = trimPrefix (printf "%s/" (trimSuffix "/" .)) $repository }}
{{- $repository = printf "%s/%s" (trimSuffix "/" .) (regexReplaceAll "^([^/]*[.:][^/]*|localhost)/" $repository "") }}
{{- end }}
{{- $repository }}{{ with $image.digest }}@{{ . }}{{ else }}:{{ $image.tag | default $.Chart.AppVersion }}{{ end }}
{{- end }}

{{- define "milena.selector" -}}
app.kubernetes.io/name: milena
app.kubernetes.io/instance: {{ .Release.Name | quote }}
milena/cluster: {{ include "milena.name" . | quote }}
{{- end }}

{{- define "milena.labels" -}}
app.kubernetes.io/name: milena
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- range $key, $value := .Values.commonLabels }}
{{ quote $key }}: {{ quote $value }}
{{- end }}
{{- end }}

{{/* An even number of voters tolerates no more failures than the odd number below it. */}}
{{- define "milena.voterCount" -}}
{{- if .Values.controllers.separate -}}
{{ int .Values.controllers.replicas }}
{{- else -}}
{{ min .Values.controllers.replicas (sub .Values.replicas (mod (add1 .Values.replicas) 2)) }}
{{- end -}}
{{- end }}

{{/* The node ids of the controllers, separated by commas. */}}
{{- define "milena.voters" -}}
{{- $first := ternary 1000 0 .Values.controllers.separate -}}
{{ untilStep $first (int (add $first (include "milena.voterCount" .))) 1 | join "," }}
{{- end }}

{{/* The settings that a rolling update cannot change, because old and new pods could not reach each other. */}}
{{- define "milena.layout" -}}
controllers.separate={{ .Values.controllers.separate }} tls.enabled={{ .Values.tls.enabled }} clusterDomain={{ .Values.clusterDomain }}
{{- if include "milena.ephemeral" . }} storage.persistent=false{{ end }}
{{- end }}

{{/* The variables of every `milena container kubernetes` task. */}}
{{- define "milena.env" -}}
- {name: MILENA_NAME, value: {{ include "milena.name" . | quote }}}
- {name: MILENA_DOMAIN, value: {{ include "milena.domain" . | quote }}}
- {name: MILENA_VOTERS, value: {{ include "milena.voters" . | quote }}}
- {name: MILENA_LAYOUT, value: {{ include "milena.layout" . | quote }}}
{{- with .Values.external.type }}
- {name: MILENA_EXTERNAL, value: {{ quote . }}}
{{- end }}
{{- end }}

{{/* The fields that all containers have. */}}
{{- define "milena.container" -}}
image: {{ include "milena.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The fields that all pods have. */}}
{{- define "milena.pod" -}}
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{- with concat ((.Values.global).imagePullSecrets | default list) .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ if kindIs "map" . }}{{ quote .name }}{{ else }}{{ quote . }}{{ end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The fields that place a pod. The argument is a dictionary of values. */}}
{{- define "milena.scheduling" -}}
{{- range $key, $value := pick . "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}
