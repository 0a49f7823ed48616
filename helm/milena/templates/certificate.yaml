{{- if .Values.tls.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "milena.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "milena.labels" . | nindent 4 }}
spec:
  secretName: {{ include "milena.tlsSecret" . }}
  issuerRef: {{ toJson .Values.tls.issuerRef }}
  commonName: {{ include "milena.name" . }}
  # A node presents the same certificate as a server and as a client of other nodes.
  usages: [digital signature, key encipherment, server auth, client auth]
  privateKey: {encoding: PKCS8}
  dnsNames:
    - "*.{{ include "milena.domain" . }}"
    {{- range concat (include "milena.serviceHosts" . | splitList ",") .Values.console.hosts }}
    - {{ quote . }}
    {{- end }}
    {{- with .Values.external.domain }}
    - "*.{{ . }}"
    {{- end }}
{{- end }}
