"""Kubernetes support: the agent watches the API server and provides the pod network of its node."""
