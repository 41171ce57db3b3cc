"""The user of the sleeve's process, which the firewall must know too."""

USER = 65_530
"""The UID and GID, from a range that Debian and systemd never assign. `nobody` is shared with other programs, which
could send signals to the worker."""
