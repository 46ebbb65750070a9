# The worker of example-values.yaml. Apply it in the chart's namespace, with an image built from examples/workers/python.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: worker
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: worker}
  template:
    metadata:
      labels: {app.kubernetes.io/name: worker}
    spec:
      # Otherwise the Service below sets WORKER_PORT to a URL.
      enableServiceLinks: false
      # Both security contexts meet the Pod Security Standard `restricted`. The image has a numeric user.
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: worker
          image: YOUR_REGISTRY/ankusa-worker
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          env:
            - name: SINK_SECRET
              valueFrom:
                secretKeyRef: {name: ankusa-secrets, key: SINK_SECRET}
          ports:
            - {name: http, containerPort: 8080}
          readinessProbe:
            tcpSocket: {port: http}
---
apiVersion: v1
kind: Service
metadata:
  name: worker
spec:
  selector: {app.kubernetes.io/name: worker}
  ports:
    - {name: http, port: 8080, targetPort: http}
