"""The allocation of this host's addresses to containers."""
