"""The agent's side of the DNS server: its process, its sockets and its upstream servers."""
