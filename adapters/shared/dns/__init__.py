"""Code shared by the agent and the DNS server process: the control protocol, sockets and `resolv.conf` parsing."""
