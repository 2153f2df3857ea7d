# The base for a host. The overlays `one` and `several` add storage.
# Build the image: docker build -f deploy/Dockerfile -t heliotrope .
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [coordinator.yaml, service.yaml]
images: [{ name: heliotrope, newName: registry.example.org/heliotrope, newTag: "0.7.0" }]
