"""The default time and volume after which an ESP key is replaced."""

ESP_REKEY_MS = 3_600_000
"""The lifetime of an ESP key."""
ESP_REKEY_BYTES = 1 << 36
"""The volume after which an ESP key is replaced. 64 GiB are 2^32 AES blocks, which keeps AES-GCM's distinguishing
bound (blocks squared over 2^129) at 2^-65. Traffic until the next kernel dump, at most a minute later, costs a few
bits of that. It is also at most 2^30 packets, because a VXLAN packet has at least 64 bytes."""
