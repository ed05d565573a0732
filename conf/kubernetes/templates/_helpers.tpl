{{/* The name of the nodes' StatefulSet and of the clients' Service, and the beginning of all other names. */}}
{{- define "slotcore.name" -}}
{{- $name := ternary .Release.Name (printf "%s-slotcore" .Release.Name) (contains "slotcore" .Release.Name) -}}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,41}$" $name) -}}
{{- fail (printf "%s cannot name Services and pods: begin with a letter, use no dot, and at most 42 characters" $name) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{- define "slotcore.nodesCount" -}}
{{- $count := mul (ternary .Values.shards 1 (eq .Values.mode "cluster")) (add1 .Values.replicasPerShard) -}}
{{- max $count (ternary 3 1 (eq .Values.mode "group")) -}}
{{- end }}

{{- define "slotcore.groupName" -}}
{{- (.Values.group).name | default (printf "%s.%s" .Release.Namespace (include "slotcore.name" .)) -}}
{{- end }}

{{- define "slotcore.image" -}}
{{- printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) -}}
{{- end }}

{{- define "slotcore.secretName" -}}
{{- .Values.auth.existingSecret | default (include "slotcore.name" .) -}}
{{- end }}

{{- define "slotcore.secretKey" -}}
{{- ternary "password" .Values.auth.existingSecretKey (empty .Values.auth.existingSecret) -}}
{{- end }}

{{/* The templates below take a list: the root context, and a component such as "node". */}}

{{- define "slotcore.selector" -}}
app.kubernetes.io/name: slotcore
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ index . 1 }}
{{- end }}

{{/* The name and the labels of an object. A third item is the end of the name. */}}
{{- define "slotcore.metadata" -}}
name: {{ include "slotcore.name" (first .) }}{{ index . 2 }}
labels:
  {{- include "slotcore.selector" . | nindent 2 }}
{{- end }}

{{/* The metadata of a pod. A third item is its configuration: when that changes, the pods are replaced. */}}
{{- define "slotcore.podMetadata" -}}
{{- $values := (first .).Values -}}
labels:
  {{- merge (include "slotcore.selector" . | fromYaml) ($values.podLabels | default dict) | toYaml | nindent 2 }}
annotations:
  {{- merge (dict "checksum/config" (index . 2 | sha256sum)) ($values.podAnnotations | default dict) | toYaml | nindent 2 }}
{{- end }}

{{/* The fields that all pods have, but for containers and volumes. */}}
{{- define "slotcore.podSpec" -}}
{{- $values := (first .).Values -}}
{{- $component := index . 1 -}}
{{- $profile := dict "type" "RuntimeDefault" -}}
{{- if and $values.seccompProfile (eq $component "node") -}}
{{- $profile = dict "type" "Localhost" "localhostProfile" $values.seccompProfile -}}
{{- end -}}
{{- $spec := dict "enableServiceLinks" false -}}
{{- $_ := set $spec "automountServiceAccountToken" (and (eq $component "node") (eq $values.mode "cluster")) -}}
{{- $_ = set $spec "securityContext" (merge (dict "seccompProfile" $profile) ($values.podSecurityContext | default dict)) -}}
{{- range $values.image.pullSecrets -}}
{{- $_ = set $spec "imagePullSecrets" (append ($spec.imagePullSecrets | default list) (dict "name" .)) -}}
{{- end -}}
{{- $extra := $values.extraPodSpec | default dict | deepCopy -}}
{{- if has $component (list "node" "sentinel" "proxy") -}}
{{- $spread := include "slotcore.spread" . | fromYaml -}}
{{- with $spread.required }}{{ $_ = set $spec "topologySpreadConstraints" . }}{{ end -}}
{{- with $spread.preferred -}}
{{- /* The merge replaces a list, so the user's terms are joined with these first. */ -}}
{{- $key := "preferredDuringSchedulingIgnoredDuringExecution" -}}
{{- $terms := concat . (get (($extra.affinity).podAntiAffinity | default dict) $key | default list) -}}
{{- $extra = mergeOverwrite $extra (dict "affinity" (dict "podAntiAffinity" (dict $key $terms))) -}}
{{- end -}}
{{- end -}}
{{- mergeOverwrite $spec $extra | toYaml -}}
{{- end }}

{{/*
What keeps the pods of a component apart: `required` spread constraints, and `preferred` terms of anti-affinity.
A preference is no spread constraint, because the scheduler ignores all of those for a host that lacks one of their labels.
*/}}
{{- define "slotcore.spread" -}}
{{- $spread := (first .).Values.spread -}}
{{- $pods := dict "matchLabels" (include "slotcore.selector" . | fromYaml) -}}
{{- $required := list -}}
{{- $preferred := list -}}
{{- range $label, $rule := dict "kubernetes.io/hostname" $spread.hosts "topology.kubernetes.io/zone" $spread.zones -}}
{{- $term := dict "topologyKey" $label "labelSelector" $pods -}}
{{- if eq $rule "DoNotSchedule" -}}
{{- /* Without Honor, a host that takes no pods, such as that of the control plane, would limit all others to one. */ -}}
{{- $required = append $required (merge $term (dict "maxSkew" 1 "whenUnsatisfiable" $rule "nodeTaintsPolicy" "Honor")) -}}
{{- else -}}
{{- $preferred = append $preferred (dict "weight" 100 "podAffinityTerm" $term) -}}
{{- end -}}
{{- end -}}
{{- dict "required" $required "preferred" $preferred | toYaml -}}
{{- end }}

{{/* The volumes of all pods. The component names their ConfigMap. */}}
{{- define "slotcore.volumes" -}}
{{- $root := first . -}}
- name: config
  configMap: { name: {{ include "slotcore.name" $root }}-{{ index . 1 }} }
{{- with include "slotcore.secretVolumes" $root }}{{ . | trim | nindent 0 }}{{ end }}
{{- end }}

{{- define "slotcore.disruptionBudget" -}}
{{- if (first .).Values.disruptionBudget -}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "slotcore.metadata" (append . (printf "-%s" (index . 1))) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "slotcore.selector" . | nindent 6 }}
{{- end -}}
{{- end }}

{{/* The templates below take the root context. */}}

{{- define "slotcore.containerFields" -}}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{- define "slotcore.secretVolumes" -}}
{{- if .Values.auth.enabled }}
- name: password
  secret:
    secretName: {{ include "slotcore.secretName" . | quote }}
    items: [{ key: {{ include "slotcore.secretKey" . | quote }}, path: password }]
{{- end }}
{{- with .Values.tls.existingSecret }}
- name: tls
  secret: { secretName: {{ quote . }} }
{{- end }}
{{- end }}

{{- define "slotcore.secretMounts" -}}
{{- if .Values.auth.enabled }}
- { name: password, mountPath: /auth, readOnly: true }
{{- end }}
{{- if .Values.tls.existingSecret }}
- { name: tls, mountPath: /tls, readOnly: true }
{{- end }}
{{- end }}

{{- define "slotcore.mounts" -}}
- { name: data, mountPath: /data }
- { name: config, mountPath: /etc/slotcore, readOnly: true }
{{- include "slotcore.secretMounts" . }}
{{- end }}

{{/* The variables of all containers. Nodes, slotcore's tools and the chart's scripts read the same ones. */}}
{{- define "slotcore.env" -}}
- { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
- { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
{{- if .Values.auth.enabled }}
- { name: SLOTCORE_PASSWORD_FILE, value: /auth/password }
{{- end }}
{{- if .Values.tls.existingSecret }}
- { name: SLOTCORE_PORT, value: "0" }
- { name: SLOTCORE_TLS_PORT, value: "6379" }
- { name: SLOTCORE_TLS_CERT_FILE, value: /tls/tls.crt }
- { name: SLOTCORE_TLS_KEY_FILE, value: /tls/tls.key }
- { name: SLOTCORE_TLS_CA_CERT_FILE, value: /tls/ca.crt }
- { name: SLOTCORE_TLS_AUTH_CLIENTS, value: {{ ternary "yes" "no" .Values.tls.authClients | quote }} }
{{- end }}
{{- end }}

{{- define "slotcore.sentinelEnv" -}}
- { name: NAME, value: {{ include "slotcore.name" . }} }
- { name: PRIMARY_NAME, value: {{ quote .Values.sentinel.primaryName }} }
- { name: FAILURE_TIMEOUT_MS, value: {{ int .Values.failureTimeoutMilliseconds | quote }} }
{{- end }}

{{/* The claim for /data. Takes a list: the root context, and the size. */}}
{{- define "slotcore.volumeClaim" -}}
{{- $persistence := (first .).Values.persistence -}}
{{- if $persistence.enabled }}
volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: { name: data }
    spec:
      accessModes: [ReadWriteOnce]
      {{- with $persistence.storageClass }}
      storageClassName: {{ quote . }}
      {{- end }}
      resources: { requests: { storage: {{ index . 1 | quote }} } }
{{- end }}
{{- end }}

{{/* Entries of a ConfigMap. Takes a list: the root context, and names of files in scripts/. */}}
{{- define "slotcore.scripts" -}}
{{- $root := first . -}}
{{- range rest . }}
{{ . }}: |
  {{- $root.Files.Get (printf "scripts/%s" .) | trim | nindent 2 }}
{{- end }}
{{- end }}
