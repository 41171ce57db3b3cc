"""The agent's files: the journal, the history and recordings."""
