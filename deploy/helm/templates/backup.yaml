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
  replicas: 1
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
        args: [snapshot, schedule, /backup, --every, {{ quote .Values.backups.every }}]
        env:
        {{- include "assent.clientVariables" . | nindent 8 }}
        - {name: ASSENT_KEYS, value: /keys/backup.key}
        - {name: TMPDIR, value: /backup}  # there each backup is restored on trial
        resources:
          {{- toYaml .Values.backups.resources | nindent 10 }}
        volumeMounts:
        - {name: backup, mountPath: /backup}
        - {name: keys, mountPath: /keys, readOnly: true}
        {{- include "assent.extraVolumeMounts" . }}
      volumes:
      - name: backup
        persistentVolumeClaim: {claimName: {{ $name }}}
      {{- include "assent.backupKeyVolume" . | nindent 6 }}
      {{- include "assent.extraVolumes" . }}
{{- end }}
