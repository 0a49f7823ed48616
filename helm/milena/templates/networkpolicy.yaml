{{- if .Values.networkPolicy.enabled }}
{{- $name := include "milena.name" . }}
{{- $policy := .Values.networkPolicy }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ quote $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "milena.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "milena.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # The nodes, the hooks and the mirror reach all ports.
    - from:
        - podSelector:
            matchLabels: {{- include "milena.selector" . | nindent 14 }}
        - podSelector:
            matchLabels: {milena/hook-of: {{ quote $name }}}
        {{- if .Values.mirror.from }}
        - podSelector:
            matchLabels: {milena/mirror-of: {{ quote $name }}}
        {{- end }}
    - ports:
        - port: 9092
        {{- if .Values.console.enabled }}
        - port: 9080
        {{- end }}
        {{- if .Values.schemaRegistry.enabled }}
        - port: 8081
        {{- end }}
      {{- with $policy.clients }}
      from: {{ toJson . }}
      {{- end }}
    - ports:
        - port: 9404
      {{- with $policy.metrics }}
      from: {{ toJson . }}
      {{- end }}
    {{- if .Values.external.type }}
    # A Service can replace the source address, so external.loadBalancerSourceRanges restricts this port instead.
    - ports:
        - port: 9095
    {{- end }}
    {{- range $policy.extraIngress }}
    - {{ toJson . }}
    {{- end }}
{{- end }}
