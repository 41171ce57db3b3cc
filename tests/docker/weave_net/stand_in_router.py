"""Stands in for Weave Net's router in a container: serves a recorded report and the DNS routes, and forwards nothing.

As the migration gateway it creates a bridge and logs handshakes. It reports the hosts in /gateway/stopped as
disconnected. If /gateway/split exists, one of its connections has met another ring. Like the real router, a gateway
knows peers, the ring and DNS records only from the routers that it dials.
"""

import json
import signal
import socketserver
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

options = dict(arg.split("=", 1) for arg in sys.argv[1:] if "=" in arg)
is_gateway = options.get("--nickname") == "weavenet-gateway"
targets = [arg for arg in sys.argv[1:] if not arg.startswith("-")]
report = json.loads(Path("/report.json").read_text())
router, entries = report["Router"], report["DNS"]["Entries"]


def current_report():
    if not is_gateway:
        return report
    file = Path("/gateway/stopped")
    stopped = file.read_text().split() if file.exists() else []
    peers = [peer for peer in router["Peers"] if peer["NickName"] not in stopped]
    links = [{"Name": peer["Name"], "Address": "198.18.2.9:6783", "Established": True} for peer in peers]
    own = {"Name": options["--name"], "NickName": options["--nickname"]}
    origins = [own["Name"], *(peer["Name"] for peer in peers)]
    if Path("/gateway/split").exists():
        error = "IP allocation was seeded by different peers (received: [host4], ours: [host1 host2 host3])"
        router["Connections"] = [{"Address": "198.18.2.4:6783", "State": "failed", "Info": error}]
    dns = {**report["DNS"], "Entries": [entry for entry in entries if entry["Origin"] in origins]}
    return {**report, "Router": {**router, **own, "Peers": [*peers, {**own, "Connections": links}]}, "DNS": dns}


class Mesh(socketserver.StreamRequestHandler):
    def handle(self):
        self.wfile.write(b"weave\x01\x02\x01" + bytes(range(32)))
        if self.rfile.read().startswith(b"weave\x02\x02\x01"):
            print(f"->[{self.client_address[0]}] connection added", flush=True)


class Api(BaseHTTPRequestHandler):
    def respond(self):
        url = urlsplit(self.path)
        query = {name: values[0] for name, values in parse_qs(url.query).items()}
        body = {"owned": []}
        if url.path == "/report":
            body = current_report() if query["format"] == "{{json .}}" else current_report()["DNS"]["Entries"]
        elif url.path.startswith("/name/"):
            _, _, holder, address = url.path.split("/")
            entry = {"Hostname": query["fqdn"], "Origin": options["--name"], "ContainerID": holder, "Address": address}
            entries[:] = [other for other in entries if other != entry] + [entry] * (self.command == "PUT")
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    do_GET = do_PUT = do_DELETE = respond

    def log_message(self, *_):
        pass


signal.signal(signal.SIGTERM, lambda *_: sys.exit())
if is_gateway and not targets:
    router.update(Peers=[], Connections=None, Targets=None)
    report["IPAM"]["Entries"] = None
    entries.clear()
if is_gateway:
    subprocess.run("ip link add weave type bridge && ip link set weave up", shell=True, check=True)
    mesh = socketserver.TCPServer(("", int(options["--port"])), Mesh)
    threading.Thread(target=mesh.serve_forever, daemon=True).start()
    Path(options["--http-addr"]).unlink(missing_ok=True)
    socketserver.UnixStreamServer(options["--http-addr"], Api).serve_forever()
socketserver.TCPServer.allow_reuse_address = True
socketserver.TCPServer(("127.0.0.1", 6784), Api).serve_forever()
