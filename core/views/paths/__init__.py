"""The model of a connection's path, from which several views learn whether A reaches B. Read `paths` first."""
