# One large run: a coordinator with PostgreSQL and S3, and its merge workers. `heliotrope deploy plan` sizes them.
# kubectl apply -k deploy/kubernetes/workers
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../base, workers.yaml]
images: [{ name: heliotrope, newName: registry.example.org/heliotrope, newTag: "0.7.0" }]
configMapGenerator:
  - name: coordinator
    literals:
      - HELIOTROPE_ANNOUNCE=train.example.org:7420
      - HELIOTROPE_STORE=postgres://heliotrope@postgres:5432/heliotrope
      - HELIOTROPE_BLOBS=s3://heliotrope/runs
      # The Job in workers.yaml has one more pod, as a spare.
      - HELIOTROPE_MERGE_WORKERS=2
  - name: run
    files: [run.yaml]
patches:
  - target: { kind: StatefulSet, name: coordinator }
    patch: |
      - op: replace
        path: /spec/template/spec/containers/0/args
        value: [serve, /data/job/run.yaml, --continue, --linger, 30d, --host, 0.0.0.0, --port, "7420", --no-lan]
      # The secret must set PGPASSWORD, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and may set AWS_ENDPOINT_URL.
      - op: add
        path: /spec/template/spec/containers/0/envFrom/-
        value: { secretRef: { name: heliotrope-stores } }
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: { name: job, mountPath: /data/job, readOnly: true }
      - op: add
        path: /spec/template/spec/volumes/-
        value: { name: job, configMap: { name: run } }
      # The first model, and the result.
      - op: add
        path: /spec/volumeClaimTemplates
        value:
          - metadata: { name: runs }
            spec:
              accessModes: [ReadWriteOnce]
              resources: { requests: { storage: 100Gi } }
