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
  # In a new pod (after a node drain, for example) the island has a new key. A name is bound to the first key that used
  # it, so no name is set here.
  backoffLimit: 1000000
  template:
    metadata:
      labels: { app.kubernetes.io/name: heliotrope, app.kubernetes.io/component: island }
    spec:
      restartPolicy: OnFailure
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
        - name: island
          image: heliotrope-island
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
        - { name: state, emptyDir: {} }
        - { name: tmp, emptyDir: {} }
        - { name: shared-memory, emptyDir: { medium: Memory, sizeLimit: 2Gi } }
