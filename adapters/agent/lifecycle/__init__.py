"""Startup and shutdown of the agent: its configuration, its limits, and the service manager."""
