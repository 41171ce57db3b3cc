"""The default names of the bridge and of the other network devices."""

BRIDGE = "weave"
IFNAME = "ethwe"
"""The interface in a container. Docker appends a number to it on its own networks."""
SLEEVE_DEVICE = "weave-sleeve"
"""The TAP device through which the sleeve process exchanges frames with the kernel."""
DNS_SERVER_DEVICE = "weave-names"
"""The bridge port through which containers reach the DNS server."""
