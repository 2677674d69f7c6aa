# Queue
# NATS with JetStream at queue:4222, its streams on a volume. Only pods with the label `queue: client` may connect.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: queue}
spec:
  serviceName: queue
  selector:
    matchLabels: {app: queue}
  template:
    metadata:
      labels: {app: queue}
    spec:
      containers:
      - name: nats
        image: nats:2.11-alpine
        args: [--jetstream, --store_dir, /data]
        ports:
        - {name: nats, containerPort: 4222}
        readinessProbe:
          tcpSocket: {port: nats}
          periodSeconds: 2
        resources:
          requests: {cpu: 10m, memory: 64Mi}
        volumeMounts:
        - {name: data, mountPath: /data}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
---
apiVersion: v1
kind: Service
metadata: {name: queue}
spec:
  selector: {app: queue}
  ports:
  - {name: nats, port: 4222}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: queue}
spec:
  podSelector:
    matchLabels: {app: queue}
  ingress:
  - from:
    - podSelector:
        matchLabels: {queue: client}
