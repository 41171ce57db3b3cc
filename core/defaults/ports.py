"""The default TCP and UDP ports, listen addresses and connection limit."""

PORT = 6783
"""The TCP and UDP port for peers, as in Weave Net."""
VXLAN_PORT = PORT + 1
"""Always the port after the control port, as in Weave Net; peers derive it from each other's address."""
HTTP_ADDRESS = "127.0.0.1:6784"
"""The web UI and the read-only API."""
STATUS_PORT = 6782
STATUS_ADDRESS = f"127.0.0.1:{STATUS_PORT}"
"""Status, report and metrics."""
METRICS_ADDRESS = f"0.0.0.0:{STATUS_PORT}"
"""Metrics on Kubernetes nodes and in the managed Docker plugin, where the status address is disabled."""
PROXY_PORT = 12375
"""The Docker proxy's port if the daemon is on TCP."""
CONNECTION_LIMIT = 200
