# An overlay that sets the image, the pod CIDR and the password. Edit it, and run in this directory:
#   openssl rand -hex 32 | tr -d '\n' >weave-passwd
#   kubectl apply -k .
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../kubernetes
secretGenerator:
  - name: weave-passwd
    namespace: kube-system
    files: [weave-passwd]
    options: {disableNameSuffixHash: true}
patches:
  - patch: |
      apiVersion: apps/v1
      kind: DaemonSet
      metadata: {name: weave-net, namespace: kube-system}
      spec:
        template:
          spec:
            containers:
              - name: weave
                image: registry.example.com/weave:VERSION
                env:
                  - {name: IPALLOC_RANGE, value: 10.32.0.0/12}
