"""`weave why`: explains the current state of an address, name, peer, container or service from the facts behind it."""
