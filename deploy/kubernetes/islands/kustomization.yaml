# Full islands with the PyTorch engine, on CPUs: kubectl apply -k deploy/kubernetes/islands
# Build the image: docker build -f deploy/Dockerfile.torch -t heliotrope-island .
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [islands.yaml]
images: [{ name: heliotrope-island, newName: registry.example.org/heliotrope-island, newTag: "0.7.0" }]
