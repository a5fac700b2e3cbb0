# Three nodes of the order system, on a NATS and a Redis that are there already:
#   docker build -f docker/Dockerfile -t convoke-orders .    and push it to where the cluster finds it
#   kubectl apply -f docker/kubernetes/orders.yaml
# Passwords come from a Secret named `orders`, if there is one: ORDERS_NATS_PASSWORD, ORDERS_BEARER_TOKEN and so on.
apiVersion: v1
kind: Service
metadata:
  name: orders
  labels: { app: orders }
spec:
  selector: { app: orders }
  ports: [{ name: http, port: 80, targetPort: http }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: orders
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: orders } }
---
# No Deployment: what a node missed waits under its id, so a pod that is replaced must come back under its name.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: orders
spec:
  serviceName: orders
  replicas: 3
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: orders } }
  template:
    metadata:
      labels: { app: orders }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "5100" }
    spec:
      # With the defaults of edition 2027, a node needs up to 27 s, including the drain delay below.
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      # Else the Service sets ORDERS_PORT, which is a setting of the program.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: { matchLabels: { app: orders } }
      containers:
        - name: orders
          image: convoke-orders
          args: ["node", "--log-format", "json"]
          env:
            - name: ORDERS_NODE
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: ORDERS_LISTEN, value: "0.0.0.0:5000" }
            # For /dashboard and /metrics. The Service leaves it out: use `kubectl port-forward orders-0 5100`.
            - { name: ORDERS_ADMIN_LISTEN, value: "0.0.0.0:5100" }
            # Requests still come for some seconds after a pod was told to stop.
            - { name: ORDERS_DRAIN_DELAY, value: 5s }
            - { name: NATS_URL, value: "nats://nats:4222" }
            - { name: REDIS_URL, value: "redis://redis:6379" }
          envFrom: [{ secretRef: { name: orders, optional: true } }]
          ports: [{ name: http, containerPort: 5000 }, { name: admin, containerPort: 5100 }]
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 1
          # Alive, not ready: a node that waits for its servers is not to be restarted.
          livenessProbe:
            httpGet: { path: /livez, port: http }
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            requests: { cpu: 100m, memory: 64Mi }
            limits: { memory: 512Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
