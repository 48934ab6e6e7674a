{{- if .Values.archive.address }}
{{- $name := printf "%s-archive" (include "assent.name" .) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {app: {{ $name }}}
spec:
  replicas: 1
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      labels: {app: {{ $name }}}
      {{- include "assent.podMetadata" . }}
    spec:
      automountServiceAccountToken: false
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- include "assent.pod" . | nindent 6 }}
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
      volumes:
      - name: scratch
        emptyDir: {}
      {{- include "assent.keysVolume" . | nindent 6 }}
      {{- include "assent.encryptionVolume" . | nindent 6 }}
{{- end }}
