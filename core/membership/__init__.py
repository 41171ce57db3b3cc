"""Hosts that join and leave: Kubernetes nodes, ephemeral hosts, departed peers, and migration from Weave Net."""
