"""Requests a page again and again. It resolves the name each time, uses the first address only, and never retries."""

import socket
import time
import urllib.request

while True:
    try:
        with urllib.request.urlopen(f"http://{socket.gethostbyname('web')}:8000/", timeout=20) as response:
            print(response.read().decode(), flush=True)
    except OSError as error:
        print(f"failed: {error}", flush=True)
    time.sleep(0.05)
