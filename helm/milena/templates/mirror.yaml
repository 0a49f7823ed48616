{{- if .Values.mirror.from }}
{{- $cluster := include "milena.name" . }}
{{- $name := printf "%s-mirror" $cluster }}
{{- $mirror := .Values.mirror }}
{{- /* The pod must not match milena.selector, or the Services and the hooks would take it for a node. */}}
{{- $selector := dict "app.kubernetes.io/name" "milena" "app.kubernetes.io/component" "mirror" "milena/mirror-of" $cluster }}
{{- $labels := merge (dict) $selector (include "milena.labels" . | fromYaml) }}
{{- $brokers := list }}
{{- range until (int (min 3 .Values.replicas)) }}
{{- $brokers = append $brokers (printf "%s-%d.%s:%d" $cluster . (include "milena.domain" $) (ternary 9094 9092 (empty $mirror.toSecretName))) }}
{{- end }}
{{- $args := list "--from" $mirror.from "--to" (join "," $brokers) "--to-config" "/etc/milena/to/client.properties" }}
{{- if $mirror.fromSecretName }}{{ $args = concat $args (list "--from-config" "/etc/milena/from/client.properties") }}{{ end }}
{{- with $mirror.topics }}{{ $args = concat $args (list "--topics" .) }}{{ end }}
{{- with $mirror.groups }}{{ $args = concat $args (list "--groups" .) }}{{ end }}
{{- if $mirror.standby }}{{ $args = append $args "--standby" }}{{ end }}
{{- with $mirror.throttleBytesPerSecond }}
{{- $args = concat $args (list "--throttle" (include "milena.scalar" (list "mirror.throttleBytesPerSecond" .))) }}
{{- end }}
{{- if and (or .Values.auth.users $mirror.fromSecretName) (not $mirror.namesInMetrics) }}{{ $args = append $args "--hide-names" }}{{ end }}
{{- $args = concat $args ($mirror.extraArgs | default list) (list "--metrics" ":9404") }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ toJson $labels }}
spec:
  replicas: 1
  selector:
    matchLabels: {{ toJson $selector }}
  template:
    metadata:
      labels: {{ merge (dict) $selector .Values.podLabels (.Values.commonLabels | default dict) | toJson }}
      annotations: {{ $mirror.podAnnotations | toJson }}
    spec:
      {{- include "milena.pod" . | nindent 6 }}
      {{- include "milena.scheduling" (omit .Values "affinity") | nindent 6 }}
      automountServiceAccountToken: false
      containers:
        - name: mirror
          command: [milena, mirror]
          args: {{ toJson $args }}
          {{- include "milena.container" . | nindent 10 }}
          resources: {{ $mirror.resources | default (dict "requests" (dict "cpu" "100m" "memory" "128Mi")) | toJson }}
          ports:
            - {name: metrics, containerPort: 9404}
          volumeMounts:
            - {name: to, mountPath: /etc/milena/to, readOnly: true}
            {{- if $mirror.fromSecretName }}
            - {name: from, mountPath: /etc/milena/from, readOnly: true}
            {{- end }}
            {{- if not $mirror.toSecretName }}
            {{- include "milena.tlsMounts" . | nindent 12 }}
            {{- end }}
      volumes:
        {{- with $mirror.fromSecretName }}
        - {name: from, secret: {secretName: {{ quote . }}}}
        {{- end }}
        {{- if $mirror.toSecretName }}
        - {name: to, secret: {secretName: {{ quote $mirror.toSecretName }}}}
        {{- else }}
        - {name: to, configMap: {name: {{ $cluster }}-config}}
        {{- include "milena.tlsVolumes" (dict "root" . "optional" false) | nindent 8 }}
        {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ toJson $labels }}
spec:
  clusterIP: None
  selector: {{ toJson $selector }}
  ports:
    - {name: metrics, port: 9404}
{{- if .Values.metrics.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ merge (dict) .Values.metrics.serviceMonitor.labels $labels | toJson }}
spec:
  selector:
    matchLabels: {{ toJson $selector }}
  endpoints:
    - port: metrics
      interval: {{ .Values.metrics.serviceMonitor.interval }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ toJson $labels }}
spec:
  podSelector:
    matchLabels: {{ toJson $selector }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 9404
      {{- with .Values.networkPolicy.metrics }}
      from: {{ toJson . }}
      {{- end }}
{{- end }}
{{- end }}
