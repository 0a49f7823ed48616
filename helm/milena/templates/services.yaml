{{- $name := include "milena.name" . }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-headless
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "milena.labels" . | nindent 4 }}
    app.kubernetes.io/component: headless
  {{- with .Values.service.headlessAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  clusterIP: None
  # Nodes must resolve each other's names before they can become ready.
  publishNotReadyAddresses: true
  selector: {{- include "milena.selector" . | nindent 4 }}
  ports:
    - {name: controller, port: 9093}
    - {name: internal, port: 9094}
    - {name: metrics, port: 9404}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "milena.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- if .Values.console.enabled }}
  # A session of the console exists on one broker only.
  sessionAffinity: ClientIP
  {{- end }}
  selector:
    {{- include "milena.selector" . | nindent 4 }}
    app.kubernetes.io/component: broker
  ports:
    - {name: client, port: 9092}
    {{- if .Values.console.enabled }}
    - {name: console, port: 9080}
    {{- end }}
    {{- if .Values.schemaRegistry.enabled }}
    - {name: registry, port: 8081}
    {{- end }}
{{- with .Values.external }}
{{- if .type }}
{{- /* The ordinal -1 stands for the bootstrap Service. */}}
{{- range $ordinal := untilStep -1 (int $.Values.replicas) 1 }}
{{- $pod := ternary "" (printf "%s-%d" $name $ordinal) (lt $ordinal 0) }}
{{- with $.Values.external }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod | default $name }}-external
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "milena.labels" $ | nindent 4 }}
  {{- $annotations := deepCopy .annotations }}
  {{- if .domain }}
  {{- $_ := set $annotations "external-dns.alpha.kubernetes.io/hostname" (printf "%s.%s" ($pod | default $name) .domain) }}
  {{- end }}
  annotations: {{ toJson $annotations }}
spec:
  type: {{ .type }}
  {{- with .loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  {{- if $pod }}
  # A broker leads partitions before its startup probe succeeds.
  publishNotReadyAddresses: true
  {{- end }}
  selector:
    {{- include "milena.selector" $ | nindent 4 }}
    app.kubernetes.io/component: broker
    {{- with $pod }}
    statefulset.kubernetes.io/pod-name: {{ . }}
    {{- end }}
  ports:
    - name: external
      port: 9095
      {{- with .firstNodePort }}
      nodePort: {{ add . $ordinal 1 }}
      {{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
