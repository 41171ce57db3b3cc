"""The `weave` command line. Each command parses its arguments, sends requests to the agent, and prints the result."""
