"""The Docker API proxy, which attaches containers to the network when they start."""
