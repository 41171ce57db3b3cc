"""Read-only checks of the kernel and the host's firewalls, for `weave doctor`."""
