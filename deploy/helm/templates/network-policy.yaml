{{- if (.Values.networkPolicy).enabled }}
{{- $name := include "assent.name" . }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {app: {{ $name }}}
spec:
  podSelector:
    matchLabels: {app: {{ $name }}}
  policyTypes: [Ingress]
  ingress:
  - ports: [{port: 7101}]
    from:
    - podSelector:
        matchLabels: {app: {{ $name }}}
  - ports: [{port: 7001}, {port: 7201}{{ if .Values.etcd.enabled }}, {port: 2379}{{ end }}]
    from:
    - podSelector:
        matchExpressions:
        - key: app
          operator: In
          values: [{{ $name }}{{ range list "prepare" "users" "finish" "web" "archive" "backup" }}, {{ $name }}-{{ . }}{{ end }}]
    {{- .Values.networkPolicy.clients | default (list (dict "podSelector" dict)) | toYaml | nindent 4 }}
  {{- /* A rule with an empty `from` would let everyone in. */}}
  {{- with .Values.networkPolicy.metrics }}
  - ports: [{port: 7301}]
    from:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
