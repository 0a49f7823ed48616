{{/* The metadata of a hook resource. The arguments are the root, the name, Helm's events and the weight. */}}
{{- define "milena.hookMetadata" -}}
name: {{ .name }}
namespace: {{ .root.Release.Namespace | quote }}
labels: {{- include "milena.labels" .root | nindent 2 }}
{{- with .events }}
annotations:
  helm.sh/hook: {{ . }}
  helm.sh/hook-weight: {{ $.weight | default 0 | quote }}
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
{{- end }}

{{/* The account of a hook. The arguments are those of the metadata, and one more rule. */}}
{{- define "milena.hookAccount" }}
{{- $name := include "milena.name" .root }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "milena.hookMetadata" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "milena.hookMetadata" . | nindent 2 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ quote $name }}, {{ $name }}-controller], verbs: [get, patch]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}-cluster], verbs: [get, patch]}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - {{ toJson .rule }}
  - {apiGroups: [""], resources: [events], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "milena.hookMetadata" (set (omit .) "weight" 1) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .name }}}
subjects:
  - {kind: ServiceAccount, name: {{ .name }}, namespace: {{ .root.Release.Namespace | quote }}}
{{- end }}

{{/* A Job that runs `milena container kubernetes TASK`. The arguments are the root, the task, its account and Helm's events. */}}
{{- define "milena.hook" }}
{{- $task := .task }}
{{- $account := .account }}
{{- $isFirst := eq $task "before-upgrade" }}
{{- $name := include "milena.name" .root }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "milena.hookMetadata" (dict "root" .root "name" (printf "%s-%s" $name $task) "events" .events "weight" 2) | nindent 2 }}
{{- with .root }}
{{- $labels := dict "app.kubernetes.io/name" "milena" "app.kubernetes.io/component" "hook" "milena/hook-of" $name }}
{{- $resources := dict "requests" (dict "cpu" "50m" "memory" "64Mi") "limits" (dict "cpu" "500m" "memory" "512Mi") }}
spec:
  backoffLimit: 0
  # A hook can run for hours, so an eviction must not fail the upgrade.
  podFailurePolicy:
    rules:
      - action: Ignore
        onPodConditions: [{type: DisruptionTarget, status: "True"}]
  template:
    metadata:
      labels: {{ merge $labels .Values.podLabels (.Values.commonLabels | default dict) | toJson }}
      annotations: {{ .Values.hooks.podAnnotations | toJson }}
    spec:
      {{- include "milena.pod" . | nindent 6 }}
      {{- include "milena.scheduling" (omit .Values "affinity") | nindent 6 }}
      serviceAccountName: {{ $account }}
      restartPolicy: Never
      containers:
        - name: hook
          command: [milena, container, kubernetes, {{ $task }}]
          {{- include "milena.container" . | nindent 10 }}
          resources: {{ .Values.hooks.resources | default $resources | toJson }}
          env:
            {{- include "milena.env" . | nindent 12 }}
            - {name: MILENA_BROKERS, value: {{ int .Values.replicas | quote }}}
            - {name: MILENA_FORCE, value: {{ .Values.upgrade.force | quote }}}
            - {name: MILENA_THROTTLE, value: {{ include "milena.scalar" (list "scaleDown.throttleBytesPerSecond" .Values.scaleDown.throttleBytesPerSecond) | quote }}}
            {{- if not $isFirst }}
            {{- range $index, $user := .Values.auth.users }}
            - {name: MILENA_USER_{{ $index }}, value: {{ quote .name }}}
            - name: MILENA_PASSWORD_{{ $index }}
              valueFrom:
                secretKeyRef: {name: {{ quote .secretName }}, key: {{ .key | default "password" | quote }}}
            {{- end }}
            {{- end }}
          volumeMounts:
            - {name: shared, mountPath: /etc/milena/shared, readOnly: true}
            {{- if $isFirst }}
            - {name: next, mountPath: /etc/milena/next, readOnly: true}
            {{- end }}
            {{- include "milena.tlsMounts" . | nindent 12 }}
      volumes:
        - {name: shared, configMap: {name: {{ $name }}-config, optional: {{ $isFirst }}}}
        {{- if $isFirst }}
        - {name: next, configMap: {name: {{ $name }}-{{ $task }}}}
        {{- end }}
        {{- include "milena.tlsVolumes" (dict "root" . "optional" $isFirst) | nindent 8 }}
{{- end }}
{{- end }}
