"""The control protocol between agents: its messages, their wire format, and key derivation."""
