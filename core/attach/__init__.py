"""Attaching containers, and the host itself (`weave expose`), to the network: requests and desired interface state."""
