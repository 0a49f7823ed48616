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
{{- end }}

{{/* The variables of every `milena container kubernetes` task. */}}
{{- define "milena.env" -}}
- {name: MILENA_NAME, value: {{ include "milena.name" . | quote }}}
- {name: MILENA_DOMAIN, value: {{ include "milena.domain" . | quote }}}
- {name: MILENA_VOTERS, value: {{ include "milena.voters" . | quote }}}
{{- end }}

{{/* The fields that all containers have. */}}
{{- define "milena.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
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
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- end }}
