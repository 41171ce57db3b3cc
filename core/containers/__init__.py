"""What Docker knows about the containers of all hosts: their readiness, Compose project and other interfaces.

Only the agent follows the containers on the plugin's networks. Docker locks a container while it starts, so the plugin
identifies it, and the agent describes it from Docker's files before its first instruction. The DNS server and the
discovery socket keep what the agent has pushed, and so outlive it.

Two things stay outside this view. The proxy follows the containers that it attaches, because it holds their entrypoints
and rewrites their files. The managed plugin's agent watches no containers, because Swarm assigns their addresses and
names.

Docker does not tell its network plugin which container it is attaching, so the DNS names follow in a second commit,
once the container is identified.
"""
