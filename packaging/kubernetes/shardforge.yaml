# Three nodes for Kubernetes 1.28 or newer. They need the secret shardforge-certs: see docs/operations/packages.md.
# Pod N is node N. Node 1 creates the cluster when the first three run with empty volumes.

# Gives each pod a name. A node is ready only with a majority, so the names must exist before that.
apiVersion: v1
kind: Service
metadata:
  name: shardforge-nodes
  labels: &labels
    app.kubernetes.io/name: shardforge
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: *labels
  ports:
    - {name: peer, port: 7432}
    - {name: metrics, port: 9090}
---
# For clients.
apiVersion: v1
kind: Service
metadata:
  name: shardforge
  labels: &labels
    app.kubernetes.io/name: shardforge
spec:
  selector: *labels
  ports:
    - {name: sql, port: 5432}
    - {name: api, port: 8432}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: shardforge
  labels: &labels
    app.kubernetes.io/name: shardforge
spec:
  maxUnavailable: 1
  selector:
    matchLabels: *labels
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: shardforge
  labels: &labels
    app.kubernetes.io/name: shardforge
spec:
  serviceName: shardforge-nodes
  replicas: 3
  ordinals:
    start: 1
  # No pod becomes ready alone.
  podManagementPolicy: Parallel
  # During an update, a restarted node gets this time to catch up before the next one stops.
  minReadySeconds: 30
  selector:
    matchLabels: *labels
  template:
    metadata:
      labels: *labels
    spec:
      automountServiceAccountToken: false
      # The variables of services would begin with SHARDFORGE_, like those of the configuration.
      enableServiceLinks: false
      # A node drains for at most 30 s, plus cluster.drain_notice_sec and cluster.drain_pool_sec.
      terminationGracePeriodSeconds: 45
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        # Otherwise each start would make the files of the volume writable for the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: *labels
      containers:
        - name: shardforge
          image: shardforge:0.1.0
          args:
            - start
            - --node-id=$(NODE)
            - --certs=/certs
            - --join=shardforge-1.shardforge-nodes:5432,shardforge-2.shardforge-nodes:5432,shardforge-3.shardforge-nodes:5432
          env:
            - name: NODE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
            - name: SHARDFORGE_CLUSTER_ADVERTISE_ADDRESS
              value: shardforge-$(NODE).shardforge-nodes:5432
          ports:
            - {name: sql, containerPort: 5432}
            - {name: peer, containerPort: 7432}
            - {name: api, containerPort: 8432}
            - {name: metrics, containerPort: 9090}
          startupProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            requests: {cpu: "1", memory: 2Gi}
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/shardforge}
            - {name: certs, mountPath: /certs, readOnly: true}
      volumes:
        - name: certs
          # 0440: a node refuses keys that all users can read.
          secret: {secretName: shardforge-certs, defaultMode: 288}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
