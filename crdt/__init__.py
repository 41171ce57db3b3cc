"""The replicated state: facts, the per-host streams that contain them, and the store that merges streams."""
