apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: relay
  labels: { app.kubernetes.io/name: heliotrope, app.kubernetes.io/component: relay }
spec:
  serviceName: relay
  replicas: 1
  # Lets an update replace a pod that never became ready, for example because of a wrong link.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app.kubernetes.io/name: heliotrope, app.kubernetes.io/component: relay }
  template:
    metadata:
      labels: { app.kubernetes.io/name: heliotrope, app.kubernetes.io/component: relay }
    spec:
      automountServiceAccountToken: false
      # Service environment variables could be mistaken for Heliotrope settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: relay
          image: heliotrope
          # --announce is the Service's name. For islands in other clusters, use an external address.
          args: [relay, --host, 0.0.0.0, --port, "7421", --announce, "relay:7421", --name, kubernetes]
          env:
            - name: HELIOTROPE_INVITATION
              valueFrom: { secretKeyRef: { name: invitation, key: link } }
          ports: [{ name: heliotrope, containerPort: 7421 }]
          startupProbe:
            httpGet: { path: /healthz, port: heliotrope, scheme: HTTPS }
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: { path: /healthz, port: heliotrope, scheme: HTTPS }
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          # While the run's host is unreachable the relay is not ready, and islands fall back to the host.
          readinessProbe:
            httpGet: { path: /readyz, port: heliotrope, scheme: HTTPS }
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: { cpu: "1", memory: 2Gi }
            limits: { memory: 4Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: state, mountPath: /data/state }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - { name: tmp, emptyDir: {} }
  # Stores the relay's key, its certificate and its cache of the run's data.
  volumeClaimTemplates:
    - metadata: { name: state }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 30Gi } }
---
apiVersion: v1
kind: Service
metadata: { name: relay }
spec:
  clusterIP: None
  selector: { app.kubernetes.io/name: heliotrope, app.kubernetes.io/component: relay }
  ports: [{ name: heliotrope, port: 7421, targetPort: heliotrope }]
