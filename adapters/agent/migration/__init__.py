"""Live migration from Weave Net. The rest of the agent uses only `startup.py`."""
