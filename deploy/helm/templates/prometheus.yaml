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
  {{- $own := printf `job="%s"` $job }}
  {{- /* Targets that the operator adds have other jobs, and outside of Kubernetes no namespace. */}}
  {{- $near := printf `namespace=~"%s|"` .Release.Namespace }}
  {{- $withJobs := printf `job=~"%s|assent-jobs",%s` $job $near }}
  {{- $selectors := dict "AssentMemberDown" $withJobs "AssentBackupTooOld" $near }}
  {{- range list "AssentJobOverdue" "AssentJobWaitsLong" "AssentJobsDead" "AssentJobsUnwatched" }}
  {{- $_ := set $selectors . $withJobs }}
  {{- end }}
  {{- $rules := .Files.Get "files/alerts.yml" | fromYaml }}
  {{- range $rules.groups }}
  {{- range .rules }}
  {{- $selector := get $selectors .alert | default $own }}
  {{- /* The selector replaces each job that the rule names, and is added to each metric of Assent. */}}
  {{- $expr := regexReplaceAll `job=~?"[^"]*"` .expr $selector }}
  {{- $expr = regexReplaceAll `\b(assent_\w+)(\{([^}]*)\})?` $expr (printf "${1}{%s,${3}}" $selector) }}
  {{- $_ := set . "expr" (replace ",}" "}" $expr) }}
  {{- /* An AlertmanagerConfig routes only the alerts of its namespace. */}}
  {{- $_ := set .labels "namespace" $.Release.Namespace }}
  {{- end }}
  {{- end }}
  {{- toYaml $rules | nindent 2 }}
{{- end }}
