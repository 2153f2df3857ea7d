# Full islands with the PyTorch engine and one GPU each: kubectl apply -k deploy/kubernetes/islands-gpu
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../islands]
nameSuffix: -gpu
patches:
  - target: { kind: Job, name: islands }
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/resources/limits/nvidia.com~1gpu
        value: 1
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --device
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: cuda
