apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: coordinator
  labels: { app.kubernetes.io/name: heliotrope, app.kubernetes.io/component: coordinator }
spec:
  serviceName: coordinators
  replicas: 1
  # Lets an update replace a pod that never became ready, for example because of a wrong address.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app.kubernetes.io/name: heliotrope, app.kubernetes.io/component: coordinator }
  template:
    metadata:
      labels: { app.kubernetes.io/name: heliotrope, app.kubernetes.io/component: coordinator }
    spec:
      automountServiceAccountToken: false
      # Service environment variables could be mistaken for Heliotrope settings.
      enableServiceLinks: false
      # Time to hand over runs after SIGTERM. Islands keep training in the meantime.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: coordinator
          image: heliotrope
          args: [serve, --host, 0.0.0.0, --port, "7420", --data-root, /data/texts, --log, json]
          # Sets HELIOTROPE_ANNOUNCE, the Service's external address, which invitations contain.
          envFrom: [{ configMapRef: { name: coordinator } }]
          ports: [{ name: heliotrope, containerPort: 7420 }]
          startupProbe:
            httpGet: { path: /healthz, port: heliotrope, scheme: HTTPS }
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: { path: /healthz, port: heliotrope, scheme: HTTPS }
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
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
            - { name: runs, mountPath: /data/runs }
            - { name: state, mountPath: /data/state }
            - { name: texts, mountPath: /data/texts, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - { name: state, emptyDir: {} }
        # No sizeLimit: updates that wait for a merge spill here, and exceeding a limit would evict the pod.
        - { name: tmp, emptyDir: {} }
        # Training data. To use files, replace this with a claim that all pods can mount. Data given by URL needs no
        # volume.
        - { name: texts, emptyDir: {} }
