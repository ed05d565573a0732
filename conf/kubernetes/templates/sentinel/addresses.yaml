{{- if eq .Values.mode "sentinel" }}
{{- $ports := dict "-sentinel-0" 26379 "-sentinel-1" 26379 "-sentinel-2" 26379 }}
{{- range until (include "slotcore.nodesCount" . | int) }}
{{- $_ := set $ports (printf "-%d" .) 6379 }}
{{- end }}
{{- range $pod, $port := $ports }}
---
# An address of one pod that outlives the pod.
apiVersion: v1
kind: Service
metadata:
  {{- include "slotcore.metadata" (list $ "address" $pod) | nindent 2 }}
spec:
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ include "slotcore.name" $ }}{{ $pod }}
  ports:
    - { name: client, port: {{ $port }} }
{{- end }}
{{- end }}
