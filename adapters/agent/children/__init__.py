"""Manages the helper processes that outlive an agent restart: the DNS server, the Docker proxy and the plugin."""
