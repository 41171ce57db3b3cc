"""What a client without a browser needs to follow the web UI's live updates."""

LIVE_REQUEST = (
    b"GET /picture/live HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
)
"""Opens the WebSocket. The key is the example of RFC 6455."""
