"""Hosts that join, leave or lose their state: Kubernetes nodes, ephemeral hosts, and migration from Weave Net."""
