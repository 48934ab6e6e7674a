{{- $name := include "assent.name" . }}
{{- /* The rules tell clusters apart by their job. */}}
{{- $job := printf "%s/%s" .Release.Namespace $name }}
{{- $labels := merge (dict "app" $name) .Values.prometheus.labels }}
{{- if .Values.prometheus.monitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- toYaml $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {app: {{ $name }}}
  podMetricsEndpoints:
  - port: http
    path: /metrics
    relabelings:
    - {action: replace, targetLabel: job, replacement: {{ $job }}}
    - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .Values.prometheus.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- toYaml $labels | nindent 4 }}
spec:
  {{- $rules := .Files.Get "files/alerts.yml" | replace "job=\"assent\"" (printf "job=\"%s\"" $job) }}
  {{- $rules | replace "job=~\"assent|" (printf "job=~\"%s|" $job) | fromYaml | toYaml | nindent 2 }}
{{- end }}
