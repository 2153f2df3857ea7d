# Drain one coordinator at a time, so that the others can take over its runs.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: coordinator }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: heliotrope, app.kubernetes.io/component: coordinator }
