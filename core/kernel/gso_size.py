"""The GSO limit of containers' interfaces, whether the agent creates them or a migration takes them over."""

GSO_SIZE_MAX = 59_700
"""The largest GSO packet that a container may send, in bytes. The sleeve can send it with one UDP GSO call, as 44
datagrams of 1400 bytes. The default of 64 KB would need 48 datagrams, and thus two calls."""
