"""The choice of the transport that carries container traffic on each link."""
