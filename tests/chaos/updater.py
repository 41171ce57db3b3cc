"""Recreates a container from what Docker reports about it, as Watchtower does. That pins its MAC address.

It runs on a test host: `python3 - NAME`.
"""

import http.client
import json
import socket
import sys
from contextlib import closing


def recreate(name: str) -> None:
    def request(method: str, route: str, body: object = None) -> bytes:
        with closing(http.client.HTTPConnection("docker")) as api:
            api.sock = socket.socket(socket.AF_UNIX)
            api.sock.connect("/run/docker.sock")
            api.request(method, f"/containers/{route}", body and json.dumps(body), {"Content-Type": "application/json"})
            response = api.getresponse()
            if response.status >= http.client.BAD_REQUEST:
                sys.exit(f"{method} {route}: {response.read()!r}")
            return response.read()

    old = json.loads(request("GET", f"{name}/json"))
    networks = {"EndpointsConfig": old["NetworkSettings"]["Networks"]}
    request("DELETE", f"{name}?force=1")
    request(
        "POST", f"create?name={name}", {**old["Config"], "HostConfig": old["HostConfig"], "NetworkingConfig": networks}
    )
    request("POST", f"{name}/start")


if __name__ == "__main__":
    recreate(*sys.argv[1:])
