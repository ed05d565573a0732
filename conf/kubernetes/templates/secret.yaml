{{- if and .Values.auth.enabled (not .Values.auth.existingSecret) }}
{{- $installed := lookup "v1" "Secret" .Release.Namespace (include "slotcore.name" .) }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "slotcore.metadata" (list . "node" "") | nindent 2 }}
  # The volumes outlive the release, and clients know this password.
  annotations: { helm.sh/resource-policy: keep }
data:
  password: {{ .Values.auth.password | b64enc | default ($installed.data).password | default (randAlphaNum 32 | b64enc) | quote }}
{{- end }}
