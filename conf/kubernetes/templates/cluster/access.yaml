{{- if eq .Values.mode "cluster" }}
{{- $name := include "slotcore.name" . }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "slotcore.metadata" (list . "node" "") | nindent 2 }}
---
# A pod that stops reads the size of its StatefulSet, to tell a restart from a removal.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "slotcore.metadata" (list . "node" "") | nindent 2 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets/scale]
    resourceNames: [{{ $name }}]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "slotcore.metadata" (list . "node" "") | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects:
  - { kind: ServiceAccount, name: {{ $name }} }
{{- end }}
