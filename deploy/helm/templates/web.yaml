{{- if .Values.web.enabled }}
{{- $name := printf "%s-web" (include "assent.name" .) }}
{{- $web := .Values.web }}
# A session belongs to one server. With a single pod, no ingress controller has to keep a browser at a node.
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
      {{- include "assent.otherPod" . | nindent 6 }}
      containers:
      - name: web
        {{- include "assent.container" . | nindent 8 }}
        args:
        - http
        - --listen=0.0.0.0:7301
        - --hosts={{ $web.host }}
        - {{ printf "--proxy=%s" (join "," $web.proxyNetworks) | quote }}
        {{- if $web.edit }}
        - --edit
        {{- end }}
        env:
        {{- include "assent.clientVariables" . | nindent 8 }}
        - {name: ASSENT_KEYS, value: /keys/root.key}  # only root may act for the users who log in
        ports:
        - {name: http, containerPort: 7301}
        readinessProbe:  # the web UI is needed most while the nodes are not ready
          httpGet: {path: /, port: http}
          periodSeconds: 5
          timeoutSeconds: 5
        livenessProbe:
          httpGet: {path: /, port: http}
          periodSeconds: 10
          timeoutSeconds: 10
          failureThreshold: 6
        resources:
          {{- toYaml $web.resources | nindent 10 }}
        volumeMounts:
        - {name: keys, mountPath: /keys, readOnly: true}
        {{- include "assent.extraVolumeMounts" . }}
      volumes:
      - name: keys
        secret:
          secretName: {{ include "assent.keysSecret" . | quote }}
          items: [{key: root.key, path: root.key}]
          defaultMode: 0440
      {{- include "assent.extraVolumes" . }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {app: {{ $name }}}
spec:
  ipFamilyPolicy: PreferDualStack
  selector: {app: {{ $name }}}
  ports:
  - {name: http, port: 7301}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {app: {{ $name }}}
  annotations:
    {{- /* The largest value takes 10 MiB as JSON, and nginx takes 1 MiB by default. */}}
    {{- merge (deepCopy $web.ingress.annotations) (dict "nginx.ingress.kubernetes.io/proxy-body-size" "10m") | toYaml | nindent 4 }}
spec:
  {{- with $web.ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with $web.ingress.tlsSecret }}
  tls:
  - {hosts: [{{ quote $web.host }}], secretName: {{ quote . }}}
  {{- end }}
  rules:
  - host: {{ quote $web.host }}
    http:
      paths:
      - path: /
        pathType: Prefix
        backend:
          service: {name: {{ $name }}, port: {name: http}}
{{- end }}
