"""Watches Docker, and describes its containers to the agent's state machine."""
