{{- /* The variables and mounts of both containers. Formatting resolves the same configuration as the server. */}}
{{- define "milena.nodeContainer" -}}
{{ include "milena.container" . }}
{{- with .Values.tieredStorage.credentialsSecretName }}
envFrom:
  - secretRef: {name: {{ quote . }}}
{{- end }}
env:
  {{- include "milena.env" . | nindent 2 }}
  - {name: MILENA_POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  - {name: MILENA_KUBERNETES_NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
  - {name: MILENA_MEMORY_BYTES, valueFrom: {resourceFieldRef: {resource: requests.memory, divisor: "1"}}}
  {{- with .Values.rack.label }}
  - {name: MILENA_RACK_LABEL, value: {{ quote . }}}
  {{- end }}
  {{- if include "milena.ephemeral" . }}
  - {name: MILENA_EPHEMERAL, value: "true"}
  - {name: MILENA_STORAGE_SIZE, value: {{ quote .Values.storage.size }}}
  {{- end }}
  {{- with .Values.external.domain }}
  - {name: MILENA_EXTERNAL_DOMAIN, value: {{ quote . }}}
  {{- end }}
  {{- with .Values.console.tokenSecretName }}
  - {name: MILENA_CONSOLE_TOKEN, valueFrom: {secretKeyRef: {name: {{ quote . }}, key: token}}}
  {{- end }}
  {{- with .Values.metrics.passwordSecretName }}
  - {name: MILENA_METRICS_PASSWORD, valueFrom: {secretKeyRef: {name: {{ quote . }}, key: password}}}
  {{- end }}
  {{- range .Values.extraEnv }}
  - {{ toJson . }}
  {{- end }}
volumeMounts:
  - {name: data, mountPath: /var/lib/milena}
  - {name: shared, mountPath: /etc/milena/shared, readOnly: true}
  - {name: node, mountPath: /etc/milena/node}
  - {name: tmp, mountPath: /tmp}
  {{- include "milena.tlsMounts" . | nindent 2 }}
  {{- range .Values.extraVolumeMounts }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{- $name := include "milena.name" . }}
{{- range $role := ternary (list "broker" "controller") (list "broker") .Values.controllers.separate }}
{{- with $ }}
{{- $isBroker := eq $role "broker" }}
{{- $set := ternary $name (printf "%s-controller" $name) $isBroker }}
{{- $resources := ternary .Values.resources .Values.controllers.resources $isBroker }}
{{- $size := ternary .Values.storage.size .Values.controllers.storageSize $isBroker }}
{{- $scheduling := omit .Values }}
{{- if not $isBroker }}
{{- range $key, $value := .Values.controllers }}{{ if $value }}{{ $_ := set $scheduling $key $value }}{{ end }}{{ end }}
{{- end }}
{{- $selector := set (include "milena.selector" . | fromYaml) "app.kubernetes.io/component" $role }}
{{- /* A pod reads its file and its node port only when it is created, so a change has to replace it. */}}
{{- $checksum := print (include "milena.file" (dict "root" . "role" $role)) .Values.external.firstNodePort | sha256sum }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $set }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "milena.labels" . | nindent 4 }}
  {{- if $isBroker }}
  # The hook of the next upgrade compares its values with these.
  annotations:
    milena/format-version: "1"
    milena/brokers: {{ int .Values.replicas | quote }}
    milena/voters: {{ include "milena.voters" . | quote }}
    milena/layout: {{ include "milena.layout" . | quote }}
  {{- end }}
spec:
  replicas: {{ ternary .Values.replicas .Values.controllers.replicas $isBroker | int }}
  serviceName: {{ $name }}-headless
  # No pod is ready without a quorum, so the pods cannot start one after another.
  podManagementPolicy: Parallel
  {{- /* The hooks change updateStrategy during an upgrade, so it must not be rendered. */}}
  selector:
    matchLabels: {{ toJson $selector }}
  template:
    metadata:
      labels: {{ merge (dict) $selector .Values.podLabels (.Values.commonLabels | default dict) | toJson }}
      annotations: {{ merge (dict "checksum/config" $checksum) .Values.podAnnotations | toJson }}
    spec:
      {{- include "milena.pod" . | nindent 6 }}
      {{- include "milena.scheduling" $scheduling | nindent 6 }}
      serviceAccountName: {{ include "milena.serviceAccount" . | quote }}
      # Only the init container receives a token.
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      topologySpreadConstraints:
        {{- range list .Values.rack.label "kubernetes.io/hostname" | compact | uniq }}
        - topologyKey: {{ quote . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{ toJson $selector }}
        {{- end }}
      initContainers:
        {{- range .Values.extraInitContainers }}
        - {{ toJson . }}
        {{- end }}
        - name: init
          command: [milena, container, kubernetes, init]
          resources: {{ toJson $resources }}
          {{- include "milena.nodeContainer" . | nindent 10 }}
            - {name: account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
      containers:
        - name: milena
          command: [milena, kafka-server-start, /etc/milena/node/server.properties]
          resources: {{ toJson $resources }}
          {{- include "milena.nodeContainer" . | nindent 10 }}
          ports:
            - {name: metrics, containerPort: 9404}
            {{- if or (not $isBroker) (not .Values.controllers.separate) }}
            - {name: controller, containerPort: 9093}
            {{- end }}
            {{- if $isBroker }}
            - {name: client, containerPort: 9092}
            - {name: internal, containerPort: 9094}
            {{- if .Values.external.type }}
            - {name: external, containerPort: 9095}
            {{- end }}
            {{- if .Values.console.enabled }}
            - {name: console, containerPort: 9080}
            {{- end }}
            {{- if .Values.schemaRegistry.enabled }}
            - {name: registry, containerPort: 8081}
            {{- end }}
            {{- end }}
          # Refilling an empty volume can take hours, and a restart would not help. The limit is one day.
          startupProbe:
            exec: {command: [milena, container, kubernetes, caught-up]}
            periodSeconds: 5
            timeoutSeconds: 50
            failureThreshold: 17280
          livenessProbe:
            httpGet: {path: /live, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # A pod that is out of sync uses up the PodDisruptionBudget.
          readinessProbe:
            httpGet: {path: "/ready?in-sync=true", port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 2
        {{- range .Values.extraContainers }}
        - {{ toJson . }}
        {{- end }}
      volumes:
        {{- if include "milena.ephemeral" . }}
        # The node enforces the size. With a sizeLimit, Kubernetes would evict the pod.
        - {name: data, emptyDir: {}}
        {{- end }}
        - {name: shared, configMap: {name: {{ $name }}-config}}
        - {name: node, emptyDir: {}}
        - {name: tmp, emptyDir: {}}
        - name: account
          projected:
            sources:
              - serviceAccountToken: {path: token}
              - configMap: {name: kube-root-ca.crt}
              - downwardAPI:
                  items:
                    - {path: namespace, fieldRef: {fieldPath: metadata.namespace}}
        {{- include "milena.tlsVolumes" (dict "root" . "optional" false) | nindent 8 }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  {{- if not (include "milena.ephemeral" .) }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $size }}
  {{- end }}
{{- if .Values.podDisruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $set }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "milena.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ toJson $selector }}
{{- end }}
{{- end }}
{{- end }}
