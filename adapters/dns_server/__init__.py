"""The DNS server. It runs in its own process, so that query load and the agent's work cannot delay each other."""
