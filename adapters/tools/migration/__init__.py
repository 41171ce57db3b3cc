"""The command `weave import`: migrates a host from Weave Net, and back. `core/membership/migration.py` explains the
design."""
