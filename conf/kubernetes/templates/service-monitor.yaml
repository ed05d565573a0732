{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "slotcore.metadata" (list . "node" "") | nindent 2 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "slotcore.selector" (list . "node") | nindent 6 }}
  endpoints:
    - port: metrics
      interval: {{ quote .Values.serviceMonitor.interval }}
      # The alerts and the board group by `cluster`, and follow a node by `instance`, which must outlive its address.
      relabelings:
        - { action: replace, targetLabel: job, replacement: slotcore }
        - { action: replace, targetLabel: cluster, replacement: "{{ .Release.Namespace }}/{{ include "slotcore.name" . }}" }
        - { action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
{{- end }}
