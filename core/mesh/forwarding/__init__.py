"""The kernel state that follows from routes and transports: tunnels, IPsec and the filter of agent ports."""
