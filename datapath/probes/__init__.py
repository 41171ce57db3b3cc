"""Liveness probes of all transports between hosts, VXLAN included. They run in the process of `datapath.sleeve`."""
