{{- include "assent.checks" . }}
{{- $name := include "assent.name" . }}
# The founders are not in the pods themselves. Otherwise a change of their number would restart one node while
# others go, and so lose the majority.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {app: {{ $name }}}
data:
  founders: {{ range $number := until (int (include "assent.voters" .)) }}{{ if $number }},{{ end }}{{ $name }}-{{ $number }}{{ end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
spec:
  maxUnavailable: 1
  {{- if semverCompare ">=1.27.0-0" .Capabilities.KubeVersion.Version }}
  unhealthyPodEvictionPolicy: AlwaysAllow  # without a leader no pod is ready, and each would block a drain
  {{- end }}
  selector:
    matchLabels: {app: {{ $name }}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  annotations:
    assent/pod-digest: {{ include "assent.podDigest" . | quote }}
spec:
  serviceName: {{ $name }}
  replicas: {{ include "assent.voters" . }}
  podManagementPolicy: Parallel  # no node is ready before the others run
  minReadySeconds: 10
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    {{- include "assent.nodePod" . }}
  {{- if .Values.storage.persistent }}
  volumeClaimTemplates:
  - apiVersion: v1  # Kubernetes adds these two, and Argo CD would see a difference for good
    kind: PersistentVolumeClaim
    metadata:
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      {{- with .Values.storage.className }}
      storageClassName: {{ quote . }}
      {{- end }}
      resources:
        requests: {storage: {{ .Values.storage.size }}}
  {{- end }}
