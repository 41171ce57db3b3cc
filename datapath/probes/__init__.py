"""Liveness probes of all transports, VXLAN included. They run in the sleeve's process."""
