"""Netlink: requests to the kernel's network stack, and dumps. It imports no other part of `datapath`.

pyroute2 lacks XFRM and the IDs of eBPF programs, and decodes dumps and notifications twelve times more slowly, so this
package implements those itself.
"""
