{{- if .Values.backups.enabled }}
{{- $name := printf "%s-backup" (include "assent.name" .) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {app: {{ $name }}}
  annotations: {helm.sh/resource-policy: keep}
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.backups.className }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests: {storage: {{ .Values.backups.size }}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {app: {{ $name }}}
spec:
  {{- /* During a restore the node has the volume, and no old backup may be deleted. */}}
  replicas: {{ if include "assent.restoresBackup" . }}0{{ else }}1{{ end }}
  strategy: {type: Recreate}  # the volume is for one pod
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      {{- include "assent.podMetadata" (list . $name dict) | nindent 6 }}
    spec:
      automountServiceAccountToken: false
      {{- include "assent.otherPod" . | nindent 6 }}
      containers:
      - name: backup
        {{- include "assent.container" . | nindent 8 }}
        args: [snapshot, schedule, /backup{{ if .Values.backups.encrypted }}/encrypted{{ end }}, --every, {{ quote .Values.backups.every }}]
        env:
        {{- include "assent.clientVariables" . | nindent 8 }}
        - {name: ASSENT_KEYS, value: /keys/backup.key}
        - {name: TMPDIR, value: /backup}  # there each backup is restored on trial
        {{- if .Values.backups.encrypted }}
        - {name: ASSENT_ENCRYPTION_KEY, value: /encryption/encryption.key}
        {{- end }}
        resources:
          {{- toYaml .Values.backups.resources | nindent 10 }}
        volumeMounts:
        - {name: backup, mountPath: /backup}
        - {name: keys, mountPath: /keys, readOnly: true}
        {{- if .Values.backups.encrypted }}
        # A schedule refuses a directory with plain backups, and makes none itself. This mount makes one.
        - {name: backup, mountPath: /backup/encrypted, subPath: encrypted}
        - {name: encryption, mountPath: /encryption, readOnly: true}
        {{- end }}
        {{- include "assent.extraVolumeMounts" . }}
      volumes:
      - name: backup
        persistentVolumeClaim: {claimName: {{ $name }}}
      {{- include "assent.backupKeyVolume" . | nindent 6 }}
      {{- if .Values.backups.encrypted }}
      {{- include "assent.encryptionVolume" . | nindent 6 }}
      {{- end }}
      {{- include "assent.extraVolumes" . }}
{{- end }}
