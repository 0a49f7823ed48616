{{/* A Job that runs `milena container kubernetes TASK`. The arguments are the root, the task and Helm's events. */}}
{{- define "milena.hook" }}
{{- $root := .root }}
{{- $task := .task }}
{{- $events := .events }}
{{- $name := include "milena.name" $root }}
{{- $hook := printf "%s-%s" $name $task }}
{{- /* Each hook brings its own account, because Argo CD runs the first one before anything else exists. */}}
{{- range $weight, $kind := list "ServiceAccount" "Role" "RoleBinding" "Job" }}
{{- with $root }}
---
apiVersion: {{ get (dict "ServiceAccount" "v1" "Job" "batch/v1") $kind | default "rbac.authorization.k8s.io/v1" }}
kind: {{ $kind }}
metadata:
  name: {{ $hook }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "milena.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $events }}
    helm.sh/hook-weight: {{ quote $weight }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- if eq $kind "Role" }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $name }}], verbs: [get]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}-cluster], verbs: [get, patch]}
{{- else if eq $kind "RoleBinding" }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $hook }}}
subjects:
  - {kind: ServiceAccount, name: {{ $hook }}, namespace: {{ .Release.Namespace | quote }}}
{{- else if eq $kind "Job" }}
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{ merge (dict "app.kubernetes.io/name" "milena" "app.kubernetes.io/component" "hook") .Values.podLabels | toJson }}
    spec:
      {{- include "milena.pod" . | nindent 6 }}
      serviceAccountName: {{ $hook }}
      restartPolicy: Never
      containers:
        - name: hook
          command: [milena, container, kubernetes, {{ $task }}]
          {{- include "milena.container" . | nindent 10 }}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
          env:
            {{- include "milena.env" . | nindent 12 }}
            - {name: MILENA_BROKERS, value: {{ int .Values.replicas | quote }}}
            - {name: MILENA_LAYOUT, value: {{ include "milena.layout" . | quote }}}
            - {name: MILENA_THROTTLE, value: {{ int64 .Values.scaleDown.throttleBytesPerSecond | quote }}}
            {{- if eq $task "after-upgrade" }}
            {{- range $index, $user := .Values.auth.users }}
            - {name: MILENA_USER_{{ $index }}, value: {{ quote .name }}}
            - name: MILENA_PASSWORD_{{ $index }}
              valueFrom:
                secretKeyRef: {name: {{ quote .secretName }}, key: {{ .key | default "password" | quote }}}
            {{- end }}
            {{- end }}
          volumeMounts:
            - {name: shared, mountPath: /etc/milena/shared, readOnly: true}
            {{- if .Values.tls.enabled }}
            - {name: tls, mountPath: /etc/milena/tls, readOnly: true}
            {{- end }}
      volumes:
        {{- $optional := eq $task "before-upgrade" }}
        - {name: shared, configMap: {name: {{ $name }}-config, optional: {{ $optional }}}}
        {{- if .Values.tls.enabled }}
        - {name: tls, secret: {secretName: {{ include "milena.tlsSecret" . }}, optional: {{ $optional }}}}
        {{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
