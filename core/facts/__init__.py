"""The schema of the replicated state: fact types, their keys, and the index through which components query them."""
