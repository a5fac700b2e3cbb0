# The replicated key-value store of examples/three-nodes. It needs three machines, one for each member:
#   docker build -f docker/three-nodes/Dockerfile -t convoke-three-nodes .    and push it to where the cluster finds it
#   kubectl create secret generic three-nodes --from-literal=secret=$(openssl rand -hex 32)
#   kubectl apply -f docker/kubernetes/three-nodes.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: three-nodes
data:
  cluster.toml: |
    [cluster]
    name = "three-nodes"
    listen_address = "0.0.0.0:9081"
    # A pod whose volume was lost comes back by itself, as a new member.
    auto_join = true
    initial_cluster = [
        { id = 1, address = "three-nodes-1.three-nodes-members:9081" },
        { id = 2, address = "three-nodes-2.three-nodes-members:9081" },
        { id = 3, address = "three-nodes-3.three-nodes-members:9081" },
    ]
---
apiVersion: v1
kind: Service
metadata:
  name: three-nodes
  labels: { app: three-nodes }
spec:
  selector: { app: three-nodes }
  ports: [{ name: http, port: 80, targetPort: http }]
---
apiVersion: v1
kind: Service
metadata:
  name: three-nodes-members
  labels: { app: three-nodes }
spec:
  clusterIP: None
  # Members must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: { app: three-nodes }
  ports: [{ name: members, port: 9081 }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: three-nodes
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: three-nodes } }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: three-nodes
spec:
  serviceName: three-nodes-members
  replicas: 3
  # Members have numbers from 1 on.
  ordinals: { start: 1 }
  # No member is ready without a majority, so they must start together.
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: three-nodes } }
  template:
    metadata:
      labels: { app: three-nodes }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "10000" }
    spec:
      # A node needs up to 12 s: 2 s to hand leadership over, the drain delay below, 5 s for requests in flight.
      terminationGracePeriodSeconds: 20
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      # Two members on one machine would be lost together, and the majority with them.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: { matchLabels: { app: three-nodes } }
      containers:
        - name: three-nodes
          image: convoke-three-nodes
          args: ["--config-path", "/etc/three-nodes/cluster.toml", "--log-format", "json"]
          env:
            - name: CONVOKE_CLUSTER__NODE_ID
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
            - name: CONVOKE_CLUSTER__SECRET
              valueFrom: { secretKeyRef: { name: three-nodes, key: secret } }
            - { name: HOST, value: 0.0.0.0 }
            - { name: PORT, value: "8080" }
            - { name: HEALTH_PORT, value: "10000" }
            # A folder on the volume: a member that was replaced leaves its old state beside it.
            - { name: DATA_DIR, value: /data/node }
            # Requests still come for some seconds after a pod was told to stop.
            - { name: DRAIN_DELAY, value: 5s }
          ports:
            - { name: http, containerPort: 8080 }
            - { name: members, containerPort: 9081 }
            - { name: health, containerPort: 10000 }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: configuration, mountPath: /etc/three-nodes }
          readinessProbe:
            httpGet: { path: /health, port: health }
            # A restarted member gets this long to catch up before a rollout stops the next one. `minReadySeconds` cannot do
            # that, because many versions of Kubernetes ignore it with `Parallel`.
            initialDelaySeconds: 10
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 1
          livenessProbe:
            httpGet: { path: /livez, port: health }
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            requests: { cpu: 100m, memory: 64Mi }
            limits: { memory: 512Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
      volumes:
        - { name: configuration, configMap: { name: three-nodes } }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 1Gi } }
