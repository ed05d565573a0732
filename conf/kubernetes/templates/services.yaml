{{- $isCluster := eq .Values.mode "cluster" -}}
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
    {{- include "slotcore.selector" (list . (ternary "node" "proxy" $isCluster)) | nindent 4 }}
  ports:
    - { name: client, port: 6379, targetPort: client }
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
