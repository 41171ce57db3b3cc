"""The sleeve: the userspace transport, which carries frames between hosts over UDP or TCP where VXLAN does not work."""
