"""Migration code shared by the agent and `weave import`: Weave Net's report and HTTP API, and the migration's files."""
