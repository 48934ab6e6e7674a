# Three nodes of Assent, each with a volume of its own: docs/deployment.md says how to install them.
#
# A pod that lost its volume takes part in nothing until you give it its place back, from any pod that is ready:
#   kubectl exec assent-0 -- assent member replace assent-1
apiVersion: v1
kind: Service
metadata:
  name: assent
  labels: {app: assent}
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # no node is ready before it has found the others here
  selector: {app: assent}
  ports:
  - {name: client, port: 7001}
  - {name: peer, port: 7101}
  - {name: watch, port: 7201}
  - {name: http, port: 7301}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: assent
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: assent}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: assent
spec:
  serviceName: assent
  replicas: 3
  podManagementPolicy: Parallel  # no node is ready before a second one runs
  minReadySeconds: 10
  selector:
    matchLabels: {app: assent}
  template:
    metadata:
      labels: {app: assent}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false  # they would look like settings
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels: {app: assent}
      containers:
      - name: node
        image: assent
        env:
        - name: ASSENT_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: NAMESPACE
          valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
        - name: ASSENT_CLUSTER
          value: "assent-0=tcp://assent-0.assent.$(NAMESPACE).svc:7101,\
            assent-1=tcp://assent-1.assent.$(NAMESPACE).svc:7101,\
            assent-2=tcp://assent-2.assent.$(NAMESPACE).svc:7101"
        - {name: ASSENT_NODE_KEYS, value: /keys/cluster.key}
        # Kubernetes asks there how the node is, and so can everyone else. All other ports are encrypted.
        - {name: ASSENT_HTTP, value: "0.0.0.0:7301"}
        - {name: ASSENT_HTTP_PUBLIC, value: "true"}
        # For `kubectl exec assent-0 -- assent status`.
        - {name: ASSENT_KEYS, value: /keys/root.key}
        ports:
        - {name: client, containerPort: 7001}
        - {name: peer, containerPort: 7101}
        - {name: watch, containerPort: 7201}
        - {name: http, containerPort: 7301}
        startupProbe:  # to read a large state takes time
          httpGet: {path: /livez, port: http}
          periodSeconds: 5
          timeoutSeconds: 5
          failureThreshold: 720
        livenessProbe:
          httpGet: {path: /livez, port: http}
          periodSeconds: 10
          timeoutSeconds: 10
          failureThreshold: 3
        readinessProbe:
          httpGet: {path: /readyz, port: http}
          periodSeconds: 5
          timeoutSeconds: 5
        resources:
          requests: {cpu: 500m, memory: 512Mi}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: keys, mountPath: /keys, readOnly: true}
        - {name: tmp, mountPath: /tmp}
      volumes:
      - name: keys
        secret: {secretName: assent-keys, defaultMode: 0440}
      - name: tmp
        emptyDir: {}
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 10Gi}
