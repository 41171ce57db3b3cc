"""Control connections: which hosts to dial, and the sessions with them."""
