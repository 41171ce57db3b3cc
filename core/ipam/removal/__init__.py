"""What happens to the address ranges of a host that leaves or is removed."""
