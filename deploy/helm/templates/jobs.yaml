{{- $name := include "assent.name" . }}
{{- $users := deepCopy .Values.users }}
{{- if .Values.etcd.enabled }}
{{- $_ := set $users "root" (dict "admin" true "password" true "passwordSecret" .Values.etcd.rootPasswordSecret) }}
{{- end }}
{{- $userSecrets := list (include "assent.backupSecret" .) | compact }}
{{- range $user, $_ := $users }}
{{- $userSecrets = append $userSecrets (printf "%s-user-%s" $name $user) }}
{{- end }}
{{- define "assent.rightsOfJobs" }}
  annotations:  # under Helm, the rights exist only while the Jobs run
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback,post-install,post-upgrade,post-rollback
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-jobs
  namespace: {{ $.Release.Namespace | quote }}
  {{- include "assent.rightsOfJobs" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-jobs
  namespace: {{ $.Release.Namespace | quote }}
  {{- include "assent.rightsOfJobs" . }}
rules:
- {apiGroups: [apps], resources: [statefulsets], verbs: [get], resourceNames: [{{ $name }}]}
- {apiGroups: [""], resources: [pods], verbs: [list]}
- {apiGroups: [""], resources: [secrets], verbs: [get], resourceNames: {{ list (include "assent.keysSecret" .) .Values.etcd.rootPasswordSecret | compact | toJson }}}
{{- if $userSecrets }}
- {apiGroups: [""], resources: [secrets], verbs: [get, patch], resourceNames: {{ toJson $userSecrets }}}
{{- end }}
{{- if or $userSecrets (not .Values.existingSecret) }}
- {apiGroups: [""], resources: [secrets], verbs: [create]}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-jobs
  namespace: {{ $.Release.Namespace | quote }}
  {{- include "assent.rightsOfJobs" . }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-jobs}
subjects:
- kind: ServiceAccount
  name: {{ $name }}-jobs
  namespace: {{ $.Release.Namespace | quote }}
{{- range $step, $when := dict "prepare" "pre" "finish" "post" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ $step }}
  namespace: {{ $.Release.Namespace | quote }}
  annotations:
    helm.sh/hook: {{ $when }}-install,{{ $when }}-upgrade,{{ $when }}-rollback
    helm.sh/hook-delete-policy: before-hook-creation
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 1
  ttlSecondsAfterFinished: 600
  template:
    metadata:
      {{- include "assent.podMetadata" (list $ (printf "%s-%s" $name $step) $.Values.jobs) | nindent 6 }}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ $name }}-jobs
      {{- include "assent.otherPod" $ | nindent 6 }}
      containers:
      - name: {{ $step }}
        {{- include "assent.container" $ | nindent 8 }}
        args:
        - kubernetes
        - {{ $step }}
        - {{ $name }}
        - --voters={{ $.Values.voters }}
        - --secret={{ include "assent.keysSecret" $ }}
        {{- with include "assent.backupSecret" $ }}
        - --backup-secret={{ . }}
        {{- end }}
        {{- if eq $step "prepare" }}
        - --pod-digest={{ include "assent.podDigest" $ }}
        {{- if not $.Values.existingSecret }}
        - --make-secret
        {{- end }}
        {{- else if $users }}
        {{- /* Kubernetes would replace $(NAME) in a path, and takes $$ for $. */}}
        - {{ printf "--users=%s" (toJson $users) | replace "$" "$$" | quote }}
        {{- end }}
        env:
        {{- include "assent.namespace" $ | nindent 8 }}
        - name: ASSENT_ENDPOINTS
          value: {{ include "assent.endpoints" $ }}
        resources:
          requests: {cpu: 10m, memory: 64Mi}
          limits: {cpu: "1", memory: 256Mi}
        volumeMounts:
        - {name: tmp, mountPath: /tmp}
      volumes:
      - name: tmp
        emptyDir: {medium: Memory}  # the keys pass through files there
{{- end }}
