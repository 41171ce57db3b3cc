"""Netlink: requests to the kernel's network stack, dumps, and change notifications."""
