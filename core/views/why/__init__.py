"""`weave why`: explains the state of an address, name, peer, container or service from the records behind it."""
