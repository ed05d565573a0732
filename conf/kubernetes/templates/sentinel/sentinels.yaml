{{- if eq .Values.mode "sentinel" }}
{{- $sentinel := list . "sentinel" }}
{{- $count := include "slotcore.nodesCount" . }}
{{- $scripts := include "slotcore.scripts" (list . "common.sh" "sentinel.sh" "sentinel-ready.sh") | trim }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "slotcore.metadata" (append $sentinel "-sentinel") | nindent 2 }}
data:
  nodes-count: {{ quote $count }}
  {{- $scripts | nindent 2 }}
---
# The address for clients that ask the Sentinels themselves.
apiVersion: v1
kind: Service
metadata:
  {{- include "slotcore.metadata" (append $sentinel "-sentinel") | nindent 2 }}
spec:
  clusterIP: None
  selector:
    {{- include "slotcore.selector" $sentinel | nindent 4 }}
  ports:
    - { name: sentinel, port: 26379, targetPort: sentinel }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "slotcore.metadata" (append $sentinel "-sentinel") | nindent 2 }}
spec:
  serviceName: {{ include "slotcore.name" . }}-sentinel
  replicas: 3
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels:
      {{- include "slotcore.selector" $sentinel | nindent 6 }}
  template:
    metadata:
      {{- include "slotcore.podMetadata" (append $sentinel (print $count $scripts)) | nindent 6 }}
    spec:
      {{- include "slotcore.podSpec" $sentinel | nindent 6 }}
      containers:
        - name: sentinel
          image: {{ quote .Values.sentinel.image }}
          {{- include "slotcore.containerFields" . | nindent 10 }}
          command: [sh, /etc/slotcore/sentinel.sh]
          env:
            {{- include "slotcore.env" . | nindent 12 }}
            {{- include "slotcore.sentinelEnv" . | nindent 12 }}
          ports:
            - { name: sentinel, containerPort: 26379 }
          readinessProbe:
            exec:
              command: [sh, /etc/slotcore/sentinel-ready.sh]
            periodSeconds: 5
            timeoutSeconds: 4
          resources:
            {{- toYaml .Values.sentinel.resources | nindent 12 }}
          volumeMounts:
            {{- include "slotcore.mounts" . | nindent 12 }}
      volumes:
        {{- include "slotcore.volumes" $sentinel | nindent 8 }}
        {{- if not .Values.persistence.enabled }}
        - { name: data, emptyDir: {} }
        {{- end }}
  {{- include "slotcore.volumeClaim" (list . .Values.sentinel.storageSize) | trim | nindent 2 }}
{{ include "slotcore.disruptionBudget" $sentinel }}
{{- end }}
