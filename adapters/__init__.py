"""The I/O layer around the decision logic in `core`: sockets, files, processes, Docker, and the `weave` command."""
