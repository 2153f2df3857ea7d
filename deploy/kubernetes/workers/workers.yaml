apiVersion: batch/v1
kind: Job
metadata:
  name: merge-workers
  labels: { app.kubernetes.io/name: heliotrope, app.kubernetes.io/component: merge-worker }
spec:
  # Workers are interchangeable, and all exit when the run is over.
  parallelism: 3
  backoffLimit: 1000000
  template:
    metadata:
      labels: { app.kubernetes.io/name: heliotrope, app.kubernetes.io/component: merge-worker }
    spec:
      restartPolicy: OnFailure
      automountServiceAccountToken: false
      # Service environment variables could be mistaken for Heliotrope settings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: heliotrope, app.kubernetes.io/component: merge-worker }
      containers:
        - name: worker
          image: heliotrope
          args: [worker]
          env:
            # The pods wait until this Secret exists. The coordinator prints the link.
            - name: HELIOTROPE_WORKER_LINK
              valueFrom: { secretKeyRef: { name: merge-workers, key: link } }
          envFrom: [{ secretRef: { name: heliotrope-stores } }]
          resources:
            requests: { cpu: "2", memory: 16Gi, ephemeral-storage: 50Gi }
            limits: { memory: 16Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: state, mountPath: /data/state }
            - { name: tmp, mountPath: /tmp }
      volumes:
        # Optimizer state, which a replacement rebuilds from the bucket.
        - { name: state, emptyDir: {} }
        - { name: tmp, emptyDir: {} }
