{{- if .Values.backups.enabled }}
{{- $name := printf "%s-backup" (include "assent.name" .) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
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
  labels: {app: {{ $name }}}
spec:
  replicas: 1
  strategy: {type: Recreate}  # the volume is for one pod
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      labels: {app: {{ $name }}}
      {{- include "assent.podMetadata" . }}
    spec:
      automountServiceAccountToken: false
      {{- include "assent.pod" . | nindent 6 }}
      containers:
      - name: backup
        {{- include "assent.container" . | nindent 8 }}
        args: [snapshot, schedule, /backup, --every, {{ quote .Values.backups.every }}]
        env:
        {{- include "assent.clientVariables" . | nindent 8 }}
        - {name: TMPDIR, value: /backup}  # there each backup is restored on trial
        resources:
          {{- toYaml .Values.backups.resources | nindent 10 }}
        volumeMounts:
        - {name: backup, mountPath: /backup}
        - {name: keys, mountPath: /keys, readOnly: true}
      volumes:
      - name: backup
        persistentVolumeClaim: {claimName: {{ $name }}}
      {{- include "assent.keysVolume" . | nindent 6 }}
{{- end }}
