# One coordinator, with SQLite and files on a persistent volume: kubectl apply -k deploy/kubernetes/one
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../base]
configMapGenerator:
  - name: coordinator
    literals: ["HELIOTROPE_ANNOUNCE=train.example.org:7420"]
patches:
  - target: { kind: StatefulSet, name: coordinator }
    patch: |
      - op: add
        path: /spec/volumeClaimTemplates
        value:
          - metadata: { name: runs }
            spec:
              accessModes: [ReadWriteOnce]
              resources: { requests: { storage: 50Gi } }
