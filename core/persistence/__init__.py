"""Commits facts to the journal, and recovers this host's state after the journal was lost."""
