"""How an agent starts: `gather.py` collects the inputs, `decide.py` decides, and the caller applies the result."""
