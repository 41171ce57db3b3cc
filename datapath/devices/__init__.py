"""Network devices and their settings: bridge, veth, VXLAN, TAP, addresses, routes, neighbours and qdiscs."""
