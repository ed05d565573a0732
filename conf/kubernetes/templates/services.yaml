# The address for clients.
apiVersion: v1
kind: Service
metadata:
  {{- include "slotcore.metadata" (list . "client" "") | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "slotcore.selector" (list . (ternary "proxy" "node" (eq .Values.mode "sentinel"))) | nindent 4 }}
  ports:
    {{- if eq .Values.mode "group" }}
    - { name: client, port: 6379, targetPort: primary }
    - { name: sentinel, port: 26379, targetPort: sentinel }
    {{- else }}
    - { name: client, port: 6379, targetPort: client }
    {{- end }}
---
# The addresses of all nodes, ready or not: for discovery, and for Prometheus.
apiVersion: v1
kind: Service
metadata:
  {{- include "slotcore.metadata" (list . "node" "-nodes") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "slotcore.selector" (list . "node") | nindent 4 }}
  ports:
    - { name: client, port: 6379, targetPort: client }
    - { name: metrics, port: 9121, targetPort: metrics }
