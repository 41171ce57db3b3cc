"""Liveness probes for the paths between hosts. The userspace transport's process sends them all, even over VXLAN."""
