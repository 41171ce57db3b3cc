"""The command `weave lab`: many hosts on one machine, in network namespaces."""
