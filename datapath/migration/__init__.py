"""Kernel operations for the live migration of a Kubernetes node from Weave Net."""
