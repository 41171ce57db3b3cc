"""Netlink: requests to the kernel's network stack, and dumps. It imports no other part of `datapath`."""
