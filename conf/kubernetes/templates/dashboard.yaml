{{- if .Values.dashboard.enabled }}
{{- $dashboard := list . "dashboard" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "slotcore.metadata" (append $dashboard "-dashboard") | nindent 2 }}
spec:
  replicas: 1
  selector:
    matchLabels:
      {{- include "slotcore.selector" $dashboard | nindent 6 }}
  template:
    metadata:
      {{- include "slotcore.podMetadata" (append $dashboard "") | nindent 6 }}
    spec:
      {{- include "slotcore.podSpec" $dashboard | nindent 6 }}
      containers:
        - name: dashboard
          image: {{ include "slotcore.image" . | quote }}
          {{- include "slotcore.containerFields" . | nindent 10 }}
          command:
            - slotcore
            - dashboard
            - {{ include "slotcore.name" . }}{{ if eq .Values.mode "sentinel" }}-0.$(POD_NAMESPACE).svc{{ end }}:6379
            - --listen=0.0.0.0:8379
            - --wait
            {{- if .Values.auth.enabled }}
            - --login-file=/auth/password
            {{- end }}
            {{- if .Values.dashboard.allowChanges }}
            - --allow-changes
            {{- end }}
            {{- if .Values.dashboard.allowData }}
            - --allow-data
            {{- end }}
            {{- range list "" ".$(POD_NAMESPACE)" ".$(POD_NAMESPACE).svc" ".$(POD_NAMESPACE).svc.cluster.local" }}
            - --allow-host={{ include "slotcore.name" $ }}-dashboard{{ . }}
            {{- end }}
            {{- range .Values.dashboard.hosts }}
            - {{ printf "--allow-host=%s" . | quote }}
            {{- end }}
          env:
            {{- include "slotcore.env" . | nindent 12 }}
          ports:
            - { name: http, containerPort: 8379 }
          readinessProbe:
            tcpSocket: { port: http }
          resources:
            {{- toYaml .Values.dashboard.resources | nindent 12 }}
          volumeMounts:
            {{- include "slotcore.secretMounts" . | trim | default "[]" | nindent 12 }}
      volumes:
        {{- include "slotcore.secretVolumes" . | trim | default "[]" | nindent 8 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "slotcore.metadata" (append $dashboard "-dashboard") | nindent 2 }}
spec:
  selector:
    {{- include "slotcore.selector" $dashboard | nindent 4 }}
  ports:
    - { name: http, port: 8379, targetPort: http }
{{- end }}
