"""Code shared by two or more programs: the CLI, the agent, the DNS server, the Docker proxy and the Docker plugin."""
