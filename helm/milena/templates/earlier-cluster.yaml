{{- /* Rejects an installation that does not fit what an earlier release of this name has left. No node is running, so
nothing can be moved. For an upgrade, and for Argo CD, the first hook checks this. */}}
{{- if .Release.IsInstall }}
{{- $name := include "milena.name" . }}
{{- $record := (lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-cluster" $name)).data | default dict }}
{{- $cordoned := $record.cordonedBrokers | default "" | splitList "," }}
{{- $drained := dig "drainedBrokers" (join "," $cordoned) $record | splitList "," }}
{{- $remedy := "install with the previous replicas and controllers, and then scale down with helm upgrade" }}
{{- $hasVolume := false }}
{{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items }}
{{- if and (regexMatch (printf "^data-%s-(controller-)?[0-9]+$" $name) .metadata.name) (not .metadata.deletionTimestamp) }}
{{- $hasVolume = true }}
{{- $id := trimPrefix (printf "data-%s-" $name) .metadata.name }}
{{- if and (ge (atoi $id) (int $.Values.replicas)) (not (and (has $id $cordoned) (has $id $drained))) }}
{{- fail (printf "broker %s was not drained, and its data is in the volume %s; %s" $id .metadata.name $remedy) }}
{{- end }}
{{- end }}
{{- end }}
{{- if include "milena.ephemeral" . }}
{{- if $hasVolume }}
{{- fail "storage.persistent=false would replace an earlier cluster of this name, whose volumes still exist" }}
{{- end }}
{{- else if $hasVolume }}
{{- range $record.voters | default "" | splitList "," | compact }}
{{- if not (has . (include "milena.voters" $ | splitList ",")) }}
{{- fail (printf "node %s is a voter of the earlier cluster; %s" . $remedy) }}
{{- end }}
{{- end }}
{{- else if $record }}
{{- /* The pods would wait forever for the quorum. */}}
{{- fail (printf "an earlier cluster of this name has no volumes left; restore them, or start a new cluster after: kubectl delete configmap --namespace %s %s-cluster" .Release.Namespace $name) }}
{{- end }}
{{- end }}
