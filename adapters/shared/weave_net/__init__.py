"""What the agent and `weave import` both know of Weave Net: its report, its HTTP API, and the files of a migration."""
