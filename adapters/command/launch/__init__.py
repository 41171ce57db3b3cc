"""Starts the agent as a daemon, a systemd unit or a container, and replaces it for upgrades and password changes."""
