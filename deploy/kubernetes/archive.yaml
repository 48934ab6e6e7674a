# The continuous backup of the nodes of assent.yaml, to object storage. Make its secret first:
#   kubectl create secret generic assent-archive --from-literal=ARCHIVE=s3://backups/assent \
#     --from-literal=AWS_ACCESS_KEY_ID=… --from-literal=AWS_SECRET_ACCESS_KEY=…
# To encrypt a new archive, make a key with `assent snapshot new-key encryption.key`, and keep a copy outside
# of this cluster. Add --from-literal=ASSENT_ENCRYPTION_KEY=/encryption/encryption.key above, and run:
#   kubectl create secret generic assent-encryption --from-file=encryption.key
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
        - {name: encryption, mountPath: /encryption, readOnly: true}
      volumes:
      - name: scratch
        emptyDir: {}
      - name: keys
        secret: {secretName: assent-keys, defaultMode: 0440}
      - name: encryption
        secret: {secretName: assent-encryption, defaultMode: 0440, optional: true}
