"""The name server. It runs in a process of its own, so that many queries do not slow down the agent, and gossip does
not delay answers."""
