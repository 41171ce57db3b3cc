"""Watches Docker for the readiness, Compose project and other interfaces of its containers."""
