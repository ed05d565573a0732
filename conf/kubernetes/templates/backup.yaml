{{- if .Values.backup.enabled }}
{{- $backup := list . "backup" }}
{{- $address := printf "%s:6379" (include "slotcore.name" .) }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "slotcore.metadata" (append $backup "-backup") | nindent 2 }}
data:
  {{- include "slotcore.scripts" (list . "backup.sh" "restore.sh") | trim | nindent 2 }}
{{- range $job := list "backup" "restore" }}
{{- with $ }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "slotcore.metadata" (append $backup (printf "-%s" $job)) | nindent 2 }}
spec:
  {{- if and (eq $job "backup") .Values.backup.schedule }}
  schedule: {{ quote .Values.backup.schedule }}
  {{- else }}
  # Never runs by itself: it is suspended, and there is no such day. It is for `kubectl create job --from`.
  schedule: "0 0 31 2 *"
  suspend: true
  {{- end }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: {{ ternary 3 0 (eq $job "backup") }}
      {{- if eq $job "backup" }}
      # A job that hangs would keep all later ones from starting.
      activeDeadlineSeconds: {{ int .Values.backup.timeoutSeconds }}
      {{- end }}
      template:
        metadata:
          {{- include "slotcore.podMetadata" (append $backup "") | nindent 10 }}
        spec:
          {{- include "slotcore.podSpec" $backup | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: {{ $job }}
              image: {{ include "slotcore.image" . | quote }}
              {{- include "slotcore.containerFields" . | nindent 14 }}
              command:
                - sh
                - /etc/slotcore/{{ $job }}.sh
                - {{ $address }}
                {{- if eq $job "backup" }}
                - {{ int .Values.backup.keep | quote }}
                {{- else }}
                - {{ quote .Values.backup.restoreFrom }}
                {{- if .Values.backup.restoreReplaces }}
                - --cluster-replace
                {{- end }}
                {{- end }}
              env:
                {{- include "slotcore.env" . | nindent 16 }}
              resources:
                {{- toYaml .Values.backup.resources | nindent 16 }}
              volumeMounts:
                {{- include "slotcore.mounts" . | nindent 16 }}
                - { name: backups, mountPath: /backups }
          volumes:
            {{- include "slotcore.volumes" $backup | nindent 12 }}
            - { name: data, emptyDir: {} }
            - name: backups
              persistentVolumeClaim: { claimName: {{ quote .Values.backup.existingClaim }} }
{{- end }}
{{- end }}
{{- end }}
