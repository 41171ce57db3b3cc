"""The server side of the web UI: its static files, the topology map, and live updates."""
