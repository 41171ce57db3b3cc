"""The netavark plugin `weave-net`, which attaches containers for Podman 5."""
