# Database with a volume
# PostgreSQL at database:5432. Choose a password. Its volume is of the default class, which keeps it on one host.
apiVersion: v1
kind: Secret
metadata: {name: database}
stringData: {password: choose-one}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: database}
spec:
  serviceName: database
  selector:
    matchLabels: {app: database}
  template:
    metadata:
      labels: {app: database}
    spec:
      containers:
      - name: postgres
        image: postgres:17-alpine
        env:
        - {name: PGDATA, value: /var/lib/postgresql/data/pgdata}
        - name: POSTGRES_PASSWORD
          valueFrom:
            secretKeyRef: {name: database, key: password}
        ports:
        - {name: postgres, containerPort: 5432}
        readinessProbe:
          tcpSocket: {port: postgres}
          periodSeconds: 2
        resources:
          requests: {cpu: 50m, memory: 128Mi}
        volumeMounts:
        - {name: data, mountPath: /var/lib/postgresql/data}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
---
apiVersion: v1
kind: Service
metadata: {name: database}
spec:
  selector: {app: database}
  ports:
  - {name: postgres, port: 5432}
