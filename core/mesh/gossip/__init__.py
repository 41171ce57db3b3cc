"""What travels over the control connections: replicated facts and relayed messages."""
