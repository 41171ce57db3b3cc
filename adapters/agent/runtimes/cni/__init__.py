"""The CNI plugin `weave-net`, which attaches containers for Kubernetes, containerd, CRI-O and Podman."""
