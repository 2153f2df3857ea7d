# The public endpoint for islands and browsers.
apiVersion: v1
kind: Service
metadata: { name: coordinator }
spec:
  type: LoadBalancer
  # Preserve client IP addresses: unauthenticated clients are rate-limited per address.
  externalTrafficPolicy: Local
  selector: { app.kubernetes.io/name: heliotrope, app.kubernetes.io/component: coordinator }
  ports: [{ name: heliotrope, port: 7420, targetPort: heliotrope }]
---
# A headless Service that gives each pod a DNS name.
apiVersion: v1
kind: Service
metadata: { name: coordinators }
spec:
  clusterIP: None
  selector: { app.kubernetes.io/name: heliotrope, app.kubernetes.io/component: coordinator }
  ports: [{ name: heliotrope, port: 7420, targetPort: heliotrope }]
