{{/*
With --reuse-values, Helm takes the defaults of the installed chart. So each value that 0.4 lacks may be missing.
*/}}

{{/* The name of the StatefulSet, and the beginning of all others. Kubernetes appends up to 15 characters. */}}
{{- define "assent.name" -}}
{{- $name := ternary .Release.Name (printf "%s-assent" .Release.Name) (contains "assent" .Release.Name) -}}
{{- $name = .Values.fullnameOverride | default $name -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,47}$" $name) -}}
{{- fail (printf "%s must begin with a letter, and have at most 48 of a-z, 0-9 and -. Choose another name for the release, or another fullnameOverride." $name) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{- define "assent.keysSecret" -}}
{{- .Values.existingSecret | default (printf "%s-keys" (include "assent.name" .)) -}}
{{- end }}

{{/* The Jobs keep this secret. It is empty if no pod makes backups. */}}
{{- define "assent.backupSecret" -}}
{{- if or .Values.archive.address .Values.backups.enabled }}{{ include "assent.name" . }}-backup{{ end -}}
{{- end }}

{{- define "assent.restoreFrom" -}}
{{- .Values.restoreFrom | default .Values.archive.address -}}
{{- end }}

{{/* Not empty while the source is on the volume of the single backups. */}}
{{- define "assent.restoresBackup" -}}
{{- if hasPrefix "/backup/" .Values.restoreFrom }}true{{ end -}}
{{- end }}

{{/* Only one machine can mount that volume, so one node restores, and the others join it later. */}}
{{- define "assent.voters" -}}
{{- if include "assent.restoresBackup" . }}1{{ else }}{{ .Values.voters }}{{ end -}}
{{- end }}

{{/* The pod learns its namespace when it starts, so that rendered files fit every namespace. */}}
{{- define "assent.namespace" -}}
- name: NAMESPACE
  valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
{{- end }}

{{/*
The first three pods, which growing does not take away. Clients learn the others. A single pod is named by the
headless Service, which will also lead to later pods. Unlike NAME-client, it reaches a node that is not ready.
*/}}
{{- define "assent.endpoints" -}}
{{- $name := include "assent.name" . -}}
{{- if eq (include "assent.voters" .) "1" -}}
tcp://{{ $name }}.$(NAMESPACE).svc:7001
{{- else -}}
{{- range $number := until 3 -}}
{{- if $number }},{{ end }}tcp://{{ $name }}-{{ $number }}.{{ $name }}.$(NAMESPACE).svc:7001
{{- end -}}
{{- end -}}
{{- end }}

{{- define "assent.clientVariables" -}}
{{ include "assent.namespace" . }}
- name: ASSENT_ENDPOINTS
  value: {{ include "assent.endpoints" . }}
{{- end }}

{{/* Takes the chart's context, the label `app`, and further podLabels and podAnnotations. */}}
{{- define "assent.podMetadata" -}}
{{- $values := (index . 0).Values -}}
{{- $more := index . 2 | default dict -}}
labels:
  {{- mergeOverwrite (dict) ($values.podLabels | default dict) ($more.podLabels | default dict) (dict "app" (index . 1)) | toYaml | nindent 2 }}
{{- with mergeOverwrite (dict) $values.podAnnotations ($more.podAnnotations | default dict) }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* "" removes a field. So does null, but some tools drop a null on its way to this template. */}}
{{- define "assent.podSecurityContext" -}}
{{- $fields := dict "runAsNonRoot" true "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001 "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") -}}
{{- range $field, $value := .Values.podSecurityContext -}}
{{- if or (kindIs "invalid" $value) (eq (toString $value) "") -}}
{{- $_ := unset $fields $field -}}
{{- else -}}
{{- $_ := set $fields $field $value -}}
{{- end -}}
{{- end -}}
{{- toYaml $fields -}}
{{- end }}

{{/* For all pods but the nodes. A rule that keeps nodes apart would leave no machine for a Job. */}}
{{- define "assent.otherPod" -}}
{{ include "assent.pod" . }}
{{- with (.Values.affinity).nodeAffinity }}
affinity:
  nodeAffinity:
    {{- toYaml . | nindent 4 }}
{{- end }}
{{- end }}

{{- define "assent.pod" -}}
enableServiceLinks: false  # they would look like settings
securityContext:
  {{- include "assent.podSecurityContext" . | nindent 2 }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
{{- range . }}
- name: {{ quote . }}
{{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations:
{{ toYaml . }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- end }}

{{- define "assent.container" -}}
image: {{ quote .Values.image }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- define "assent.backupKeyVolume" -}}
- name: keys
  secret:
    secretName: {{ include "assent.backupSecret" . }}
    items: [{key: backup.key, path: backup.key}]
    defaultMode: 0440
{{- end }}

{{- define "assent.extraVolumes" -}}
{{- with .Values.extraVolumes }}{{ toYaml . | nindent 6 }}{{ end -}}
{{- end }}

{{- define "assent.extraVolumeMounts" -}}
{{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 8 }}{{ end -}}
{{- end }}

{{/* It is optional, so that a node starts without it. The archiver and a restore then say what is missing. */}}
{{- define "assent.encryptionVolume" -}}
{{- $secret := .Values.archive.encryptionSecret | default (printf "%s-encryption" (include "assent.name" .)) -}}
- name: encryption
  secret: {secretName: {{ quote $secret }}, defaultMode: 0440, optional: true}
{{- end }}

{{/* Refuses an IPv4 address or network with which the web UI would not start. */}}
{{- define "assent.checkNetwork" -}}
{{- if not (contains ":" .) -}}
{{- $byte := "(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])" -}}
{{- if not (regexMatch (printf "^(%s[.]){3}%s(/(3[0-2]|[12]?[0-9]))?$" $byte $byte) .) -}}
{{- fail (printf "web.proxyNetworks has %s, which is no address and no network such as 10.244.0.0/16." .) -}}
{{- end -}}
{{- $parts := append (splitList "/" .) "32" -}}
{{- $address := 0 -}}
{{- range splitList "." (first $parts) }}{{ $address = add (mul $address 256) (atoi .) }}{{ end -}}
{{- $size := 1 -}}
{{- range until (int (sub 32 (atoi (index $parts 1)))) }}{{ $size = mul $size 2 }}{{ end -}}
{{- if mod $address $size -}}
{{- fail (printf "web.proxyNetworks has %s, but a network is written with its first address, such as 10.244.0.0/16." .) -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* Refuses what the schema cannot know, or cannot explain. */}}
{{- define "assent.checks" -}}
{{- $name := include "assent.name" . -}}
{{- $voters := int (include "assent.voters" .) -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- $now := int .spec.replicas -}}
{{- if and (gt $now 1) (include "assent.restoresBackup" $) -}}
{{- fail "only a new installation restores a backup. docs/reference/chart.md#single-backups has the steps." -}}
{{- end -}}
{{- if le (mul 2 $voters) $now -}}
{{- fail (printf "%d of the %d nodes would not be a majority, so this change is refused. docs/reference/chart.md says how to shrink further." $voters $now) -}}
{{- end -}}
{{- end -}}
{{- if regexMatch "^/backup(/encrypted)?/?$" .Values.restoreFrom -}}
{{- fail "restoreFrom must name one backup, such as /backup/assent-20261229T090000Z." -}}
{{- end -}}
{{- if and .Values.backups.encrypted (not .Values.archive.encryptionSecret) -}}
{{- fail "backups.encrypted needs archive.encryptionSecret, which has the key." -}}
{{- end -}}
{{- with .Values.etcd -}}
{{- if and .enabled (eq (not .tlsSecret) (not .insecure)) -}}
{{- fail "etcd.enabled needs either etcd.tlsSecret, or etcd.insecure=true where the network itself keeps everyone else out." -}}
{{- end -}}
{{- if and .clientCertificates (not .tlsSecret) -}}
{{- fail "etcd.clientCertificates needs etcd.tlsSecret, with a ca.crt in it." -}}
{{- end -}}
{{- end -}}
{{- if and .Values.web.enabled (not (and .Values.web.host .Values.web.proxyNetworks)) -}}
{{- fail "web.enabled needs web.host, which browsers use, and web.proxyNetworks, where the ingress controller's pods are." -}}
{{- end -}}
{{- range .Values.web.proxyNetworks -}}
{{- include "assent.checkNetwork" . -}}
{{- end -}}
{{- $heartbeat := int (.Values.settings.heartbeat_interval_ms | default 50) -}}
{{- $election := int (.Values.settings.election_timeout_ms | default 400) -}}
{{- if lt $election (mul 3 $heartbeat) -}}
{{- fail (printf "settings.election_timeout_ms is %d, and must be at least three times heartbeat_interval_ms, which is %d." $election $heartbeat) -}}
{{- end -}}
{{- if or (.Values.podLabels).app ((.Values.jobs).podLabels).app -}}
{{- fail "podLabels cannot have the label app, because the chart finds its pods by it. Choose another label." -}}
{{- end -}}
{{- if and (.Values.networkPolicy).enabled .Values.prometheus.monitor (not (.Values.networkPolicy).metrics) -}}
{{- fail "the NetworkPolicy would keep Prometheus out. Name its pods or its namespace in networkPolicy.metrics." -}}
{{- end -}}
{{- if hasKey .Values.users "root" -}}
{{- fail "root is no first user: it has root.key, and with etcd.enabled a password." -}}
{{- end -}}
{{- $own := list "name" "data_dir" "cluster" "cluster_token" "join" "seeds" "founders" "voters" "peer" "client" "watch" "keys" "insecure" "http" "http_public" "http_tls_cert" "http_tls_key" "etcd" "etcd_tls_cert" "etcd_tls_key" "etcd_tls_client_ca" "restore_from" "allow_empty_source" "encryption_key" -}}
{{- range $setting, $_ := .Values.settings -}}
{{- if has $setting $own -}}
{{- fail (printf "settings.%s is refused, because the chart decides this setting." $setting) -}}
{{- end -}}
{{- end -}}
{{- end }}
