#!/usr/bin/python3
"""A stub of the router in Weave Net's Kubernetes add-on, and of the migration gateway. Standard library only.

It switches frames over UDP between its peers and a TAP device on the bridge `weave`. Node N owns the Nth quarter of the
IP range, and no live node owns the last quarter. Like the real router, a gateway has no ring until it has met a peer.
"""

import contextlib
import fcntl
import ipaddress
import json
import os
import select
import signal
import socket
import socketserver
import struct
import subprocess
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler

TUNSETIFF, TUNSETPERSIST, TAP_WITHOUT_HEADER = 0x400454CA, 0x400454CB, 0x1002
FRAME, HELLO, GOODBYE = b"F", b"H", b"G"
RULES = """*filter
:WEAVE-NPC - [0:0]
-A WEAVE-NPC -j ACCEPT
-I FORWARD -o weave -j DROP
-I FORWARD -o weave -m comment --comment "NOTE: this must go before '-j KUBE-FORWARD'" -j WEAVE-NPC
COMMIT
"""
NETWORK = {"cniVersion": "0.3.1", "name": "weave", "plugins": [{"name": "weave", "type": "weave-net"}]}

options = dict(arg.split("=", 1) for arg in sys.argv[1:] if "=" in arg)
targets = [(arg.partition(":")[0], 6783) for arg in sys.argv[1:] if not arg.startswith("-")]
is_gateway = options["--nickname"] == "weavenet-gateway"
universe = ipaddress.ip_network(options["--ipalloc-range"])
quarters = list(universe.subnets(2))
own = {"Name": options["--name"], "NickName": options["--nickname"]}
peers, locations, leases, lock = {}, {}, {}, threading.Lock()
has_met_peer = threading.Event()


def report():
    known = [(own, ("127.0.0.1", 0)), *((peer, address) for address, peer in dict(peers).items())]
    links = [{"Name": peer["Name"], "Address": f"{host}:{port}", "Established": True} for peer, (host, port) in known]
    topology = [
        {**peer, "Connections": [link for link in links[1:] if link["Name"] != peer["Name"]]} for peer, _ in known
    ]
    ring = [
        {"Token": str(part[0]), "Size": part.num_addresses, "Peer": f"02:00:00:00:00:0{n}", "Nickname": f"node{n}"}
        for n, part in enumerate(quarters, 1)
    ]
    router = {**own, "Port": int(options["--port"]), "Encryption": "WEAVE_PASSWORD" in os.environ, "Peers": topology}
    has_ring = not is_gateway or has_met_peer.is_set()
    return {"Router": router, "IPAM": {"Range": str(universe), "Entries": ring if has_ring else None}}


def allocate(holder):
    """Return the lowest free address, so that addresses are reused at once."""
    with lock:
        cidrs = (f"{host}/{universe.prefixlen}" for host in quarters[int(own["Name"][-1]) - 1].hosts())
        return leases.setdefault(holder, next(cidr for cidr in cidrs if cidr not in leases.values()))


class Mesh(socketserver.StreamRequestHandler):
    def handle(self):
        self.wfile.write(b"weave\x01\x02\x01" + bytes(range(32)))
        if self.rfile.read().startswith(b"weave\x02\x02\x01"):
            print(f"->[{self.client_address[0]}] connection added", flush=True)


class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        _, verb, holder = f"{self.path.partition('?')[0]}/".split("/")[:3]
        owned = [{"containerid": holder, "addrs": [cidr]} for holder, cidr in dict(leases).items()]
        body = json.dumps(report() if verb == "report" else {"owned": owned})
        if verb == "allocate":
            body = f"{allocate(holder)} {leases['weave:expose'].partition('/')[0]}"
        elif verb == "free":
            leases.pop(holder, None)
        self.send_response(200 if verb in ("report", "ip", "allocate", "free", "status") else 404)
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_):
        pass


def shell(script, text=""):
    subprocess.run(("sh", "-ec", script), input=text, text=True, check=True)


def set_up_node():
    shell(f"ip address add {allocate('weave:expose')} dev weave; iptables-legacy-restore -w --noflush", RULES)
    shell("echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables")
    shell("cd /opt/cni/bin; cp /home/weave/plugin weave-plugin-0; ln -s weave-plugin-0 weave-ipam")
    shell("cd /opt/cni/bin; ln -s weave-plugin-0 weave-net; cat >/etc/cni/net.d/10-weave.conflist", json.dumps(NETWORK))


def send(data, addresses):
    for address in addresses:
        with contextlib.suppress(OSError):
            udp.sendto(data, address)


def receive():
    data, address = udp.recvfrom(65_536)
    if data[:1] == HELLO and (peer := json.loads(data[1:])) != own:
        peers[address] = peer
        has_met_peer.set()
    elif data == GOODBYE:
        peers.pop(address, None)
    elif data[:1] == FRAME and address in peers:
        locations[data[7:13]] = address
        os.write(tap, data[1:])


def leave(*_):
    send(GOODBYE, list(peers))
    os._exit(0)


tap = os.open("/dev/net/tun", os.O_RDWR)
fcntl.ioctl(tap, TUNSETIFF, struct.pack("16sH", b"vethwe-bridge", TAP_WITHOUT_HEADER))
fcntl.ioctl(tap, TUNSETPERSIST, 1)
shell(f"ip link add weave type bridge; ip link set weave address {own['Name']} up")
shell(f"ip link set vethwe-bridge mtu {os.environ.get('WEAVE_MTU', 1400)} up; brctl addif weave vethwe-bridge")
udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
udp.bind(("", int(options["--port"])))
signal.signal(signal.SIGTERM, leave)
if is_gateway:
    mesh = socketserver.TCPServer(("", int(options["--port"])), Mesh)
    threading.Thread(target=mesh.serve_forever, daemon=True).start()
    server = socketserver.ThreadingUnixStreamServer(options["--http-addr"], Api)
else:
    set_up_node()
    socketserver.TCPServer.allow_reuse_address = True
    server = socketserver.ThreadingTCPServer(("127.0.0.1", 6784), Api)
threading.Thread(target=server.serve_forever, daemon=True).start()
hello_s = 0.0
while True:
    if time.monotonic() > hello_s:
        hello_s = time.monotonic() + 0.3
        send(HELLO + json.dumps(own).encode(), {*targets, *peers})
    ready = select.select([tap, udp], [], [], 0.3)[0]
    if udp in ready:
        # Migrated nodes answer with datagrams of their own protocol.
        with contextlib.suppress(OSError, ValueError):
            receive()
    if tap in ready:
        frame = os.read(tap, 65_536)
        location = locations.get(frame[:6])
        send(FRAME + frame, [location] if location in peers else list(peers))
