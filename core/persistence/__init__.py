"""State that outlasts a restart: commits to the on-disk journal, saved settings, and records recovered from peers."""
