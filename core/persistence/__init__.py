"""State that outlasts a restart: commits to the journal, saved settings, and facts of previous incarnations."""
