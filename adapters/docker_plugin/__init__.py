"""The Docker network and IPAM plugin (libnetwork remote drivers), which makes `docker run --net=weave` work."""
