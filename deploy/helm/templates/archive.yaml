{{- if .Values.archive.address }}
{{- $name := printf "%s-archive" (include "assent.name" .) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {app: {{ $name }}}
spec:
  replicas: 1
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      {{- include "assent.podMetadata" (list . $name dict) | nindent 6 }}
    spec:
      automountServiceAccountToken: false
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- include "assent.otherPod" . | nindent 6 }}
      containers:
      - name: archive
        {{- include "assent.container" . | nindent 8 }}
        args: {{ concat (list "snapshot" "schedule" .Values.archive.address "--continuous") .Values.archive.options | toJson }}
        {{- with .Values.archive.secret }}
        envFrom:
        - secretRef: {name: {{ quote . }}}
        {{- end }}
        env:
        {{- include "assent.clientVariables" . | nindent 8 }}
        - {name: ASSENT_KEYS, value: /keys/backup.key}
        - {name: TMPDIR, value: /scratch}  # each base backup passes through a file there
        {{- if .Values.archive.encryptionSecret }}
        - {name: ASSENT_ENCRYPTION_KEY, value: /encryption/encryption.key}
        {{- end }}
        resources:
          {{- toYaml .Values.archive.resources | nindent 10 }}
        volumeMounts:
        - {name: scratch, mountPath: /scratch}
        - {name: keys, mountPath: /keys, readOnly: true}
        - {name: encryption, mountPath: /encryption, readOnly: true}
        {{- include "assent.extraVolumeMounts" . }}
      volumes:
      - name: scratch
        emptyDir: {}
      {{- include "assent.backupKeyVolume" . | nindent 6 }}
      {{- include "assent.encryptionVolume" . | nindent 6 }}
      {{- include "assent.extraVolumes" . }}
{{- end }}
