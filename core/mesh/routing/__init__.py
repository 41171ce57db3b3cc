"""The graph of links between hosts, and the next hops and broadcast trees derived from it."""
