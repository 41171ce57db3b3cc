"""The ring: which host owns which addresses, its first division, and transfers between hosts."""
