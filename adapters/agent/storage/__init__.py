"""The agent's files: the journal (current state), the history (past changes) and recordings (events for replay)."""
