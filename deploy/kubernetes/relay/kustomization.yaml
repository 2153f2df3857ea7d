# A relay for the islands of a region that is far from the run's host: kubectl apply -k deploy/kubernetes/relay
# Islands join with the link that the relay prints: kubectl logs relay-0
# The relay exits when its run ends. Then remove it: kubectl delete -k deploy/kubernetes/relay
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [relay.yaml]
images: [{ name: heliotrope, newName: registry.example.org/heliotrope, newTag: "0.7.0" }]
