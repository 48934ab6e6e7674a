# The continuous backup of the nodes of assent.yaml, to object storage. Make its secret first:
#   kubectl create secret generic assent-archive --from-literal=ARCHIVE=s3://backups/assent \
#     --from-literal=AWS_ACCESS_KEY_ID=… --from-literal=AWS_SECRET_ACCESS_KEY=…
apiVersion: apps/v1
kind: Deployment
metadata:
  name: assent-archive
  labels: {app: assent-archive}
spec:
  replicas: 1
  selector:
    matchLabels: {app: assent-archive}
  template:
    metadata:
      labels: {app: assent-archive}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
      - name: archive
        image: assent
        args: [snapshot, schedule, $(ARCHIVE), --continuous]
        envFrom:
        - secretRef: {name: assent-archive}
        env:
        - {name: ASSENT_KEYS, value: /keys/root.key}
        - {name: TMPDIR, value: /scratch}  # each base backup passes through a file there
        resources:
          requests: {cpu: 50m, memory: 512Mi}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: scratch, mountPath: /scratch}
        - {name: keys, mountPath: /keys, readOnly: true}
      volumes:
      - name: scratch
        emptyDir: {}
      - name: keys
        secret: {secretName: assent-keys, defaultMode: 0440}
