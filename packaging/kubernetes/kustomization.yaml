# The base for overlays such as ../kustomize-example.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - weavenet.yaml
