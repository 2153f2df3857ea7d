apiVersion: batch/v1
kind: Job
metadata:
  name: islands
  labels: { app.kubernetes.io/name: heliotrope, app.kubernetes.io/component: island }
spec:
  # The number of islands.
  completions: 4
  parallelism: 4
  completionMode: Indexed
  # A failed island restarts in its pod with the same key and name, after a backoff of up to five minutes. The high
  # limit keeps the Job, and so the other islands, running.
  # Kubernetes rejects backoffLimitPerIndex together with restartPolicy OnFailure.
  backoffLimit: 1000000
  # After a drain, wait until the old pod has left the run.
  podReplacementPolicy: Failed
  template:
    metadata:
      labels: { app.kubernetes.io/name: heliotrope, app.kubernetes.io/component: island }
    spec:
      restartPolicy: OnFailure
      automountServiceAccountToken: false
      # Service environment variables could be mistaken for Heliotrope settings.
      enableServiceLinks: false
      # Time to leave the run after SIGTERM.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: island
          image: heliotrope-island
          # The image's entry point starts the full island with the PyTorch engine, and gives each pod a name and a key.
          args: [join]
          env:
            - name: HELIOTROPE_INVITATION
              valueFrom: { secretKeyRef: { name: invitation, key: link } }
            - { name: HOME, value: /tmp }
          resources:
            requests: { cpu: "4", memory: 8Gi }
            limits: { cpu: "4", memory: 8Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: state, mountPath: /var/lib/heliotrope }
            - { name: tmp, mountPath: /tmp }
            - { name: shared-memory, mountPath: /dev/shm }
      volumes:
        # Keys, checkpoints and cached base models. They outlast a restart of the container. To keep them when a pod is
        # replaced, and to share the cache, use a ReadWriteMany claim: persistentVolumeClaim: { claimName: islands }
        - { name: state, emptyDir: {} }
        - { name: tmp, emptyDir: {} }
        - { name: shared-memory, emptyDir: { medium: Memory, sizeLimit: 2Gi } }
