"""The agent's HTTP API: the server, its routes, and the formatting of text and JSON responses."""
