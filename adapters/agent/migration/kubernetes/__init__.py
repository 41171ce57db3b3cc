"""Live migration of a Kubernetes node from Weave Net's add-on; `packaging/kubernetes/migrate.py` directs it."""
