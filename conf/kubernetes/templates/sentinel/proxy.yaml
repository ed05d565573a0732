{{- if eq .Values.mode "sentinel" }}
{{- $proxy := list . "proxy" }}
{{- $config := include "slotcore.proxyConfig" . }}
{{- $scripts := include "slotcore.scripts" (list . "proxy.sh") | trim }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "slotcore.metadata" (append $proxy "-proxy") | nindent 2 }}
data:
  haproxy.cfg: |
    {{- $config | nindent 4 }}
  {{- $scripts | nindent 2 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "slotcore.metadata" (append $proxy "-proxy") | nindent 2 }}
spec:
  replicas: {{ int .Values.proxy.replicas }}
  selector:
    matchLabels:
      {{- include "slotcore.selector" $proxy | nindent 6 }}
  template:
    metadata:
      {{- include "slotcore.podMetadata" (append $proxy (print $config $scripts)) | nindent 6 }}
    spec:
      {{- include "slotcore.podSpec" $proxy | nindent 6 }}
      containers:
        - name: proxy
          image: {{ quote .Values.proxy.image }}
          {{- include "slotcore.containerFields" . | nindent 10 }}
          command: [sh, /etc/slotcore/proxy.sh]
          env:
            {{- include "slotcore.env" . | nindent 12 }}
          ports:
            - { name: client, containerPort: 6379 }
            - { name: probe, containerPort: 8404 }
          # A proxy stays ready during a failover, so that it serves as soon as there is a new primary.
          readinessProbe:
            httpGet: { path: /readyz, port: probe }
            periodSeconds: 2
            failureThreshold: 30
          livenessProbe:
            tcpSocket: { port: probe }
            timeoutSeconds: 5
          # New connections still arrive until all hosts have removed the pod from the Service.
          lifecycle:
            preStop:
              exec:
                command: [sleep, "5"]
          resources:
            {{- toYaml .Values.proxy.resources | nindent 12 }}
          volumeMounts:
            {{- include "slotcore.mounts" . | nindent 12 }}
      volumes:
        {{- include "slotcore.volumes" $proxy | nindent 8 }}
        - { name: data, emptyDir: { medium: Memory } }
{{ include "slotcore.disruptionBudget" $proxy }}
{{- end }}
