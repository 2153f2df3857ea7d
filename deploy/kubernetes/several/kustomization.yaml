# Three coordinators that share PostgreSQL and S3. If one fails, its runs fail over to another.
# kubectl apply -k deploy/kubernetes/several
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../base, disruption.yaml]
replicas: [{ name: coordinator, count: 3 }]
configMapGenerator:
  - name: coordinator
    literals:
      - HELIOTROPE_ANNOUNCE=train.example.org:7420
      - HELIOTROPE_STORE=postgres://heliotrope@postgres:5432/heliotrope
      - HELIOTROPE_BLOBS=s3://heliotrope/runs
      - AWS_ENDPOINT_URL=https://s3.example.org
patches:
  - target: { kind: StatefulSet, name: coordinator }
    patch: |
      # The secret must set PGPASSWORD, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY
      - op: add
        path: /spec/template/spec/containers/0/envFrom/-
        value: { secretRef: { name: heliotrope-stores } }
      # The local run folder is only a cache of PostgreSQL and S3.
      - op: add
        path: /spec/template/spec/volumes/-
        value: { name: runs, emptyDir: {} }
      - op: add
        path: /spec/template/spec/topologySpreadConstraints
        value:
          - maxSkew: 1
            topologyKey: kubernetes.io/hostname
            whenUnsatisfiable: ScheduleAnyway
            labelSelector:
              matchLabels: { app.kubernetes.io/name: heliotrope, app.kubernetes.io/component: coordinator }
