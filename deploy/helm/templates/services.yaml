{{- $name := include "assent.name" . }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {app: {{ $name }}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # no node is ready before it has found the others here
  selector: {app: {{ $name }}}
  ports:
  - {name: client, port: 7001}
  - {name: peer, port: 7101}
  - {name: watch, port: 7201}
  - {name: http, port: 7301}
  {{- if .Values.etcd.enabled }}
  - {name: etcd, port: 2379}
  {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-client
  namespace: {{ $.Release.Namespace | quote }}
  labels: {app: {{ $name }}-client}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- /* Some load balancers give no address at all if they are asked for two families. */}}
  {{- with .Values.service.ipFamilyPolicy | default (ternary "" "PreferDualStack" (eq .Values.service.type "LoadBalancer")) }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  selector: {app: {{ $name }}}
  ports:
  - {name: client, port: 7001}
  {{- if .Values.etcd.enabled }}
  - {name: etcd, port: 2379}
  {{- end }}
