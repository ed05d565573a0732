{{- if .Values.external.enabled }}
{{- /* These do not follow the number of pods: a pod that leaves needs its port until its slots have moved. */}}
{{- range until (int .Values.external.ports) }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "slotcore.metadata" (list $ "external" (printf "-%d" .)) | nindent 2 }}
spec:
  type: NodePort
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ include "slotcore.name" $ }}-{{ . }}
  ports:
    - { name: client, port: 6379, targetPort: client, nodePort: {{ add $.Values.external.firstPort . }} }
{{- end }}
{{- end }}
