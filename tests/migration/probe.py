"""Measures, from inside a container's network namespace, what a migration does to its traffic. Standard library only.

    probe.py RESULT INTERVAL DNS-SERVER NAME=ADDRESS...

It serves TCP echo. Every INTERVAL seconds it pings each address and sends data over one persistent TCP connection, and
it queries each name. It creates RESULT.ready once all of that has worked, and writes RESULT as JSON on SIGTERM.
"""

import contextlib
import json
import os
import signal
import socket
import socketserver
import struct
import sys
import threading
import time

PORT, INTERVAL_S, NXDOMAIN = 7777, float(sys.argv[2]), 3
result, dns_server, targets = sys.argv[1], sys.argv[3], dict(arg.split("=") for arg in sys.argv[4:])
observations = {name: {"ping": [], "tcp": [], "dns": [], "faults": []} for name in targets}


class Echo(socketserver.BaseRequestHandler):
    def handle(self):
        with contextlib.suppress(OSError):
            while data := self.request.recv(4096):
                self.request.sendall(data)


def ping(name):
    sock = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
    sock.connect((targets[name], 0))

    def receive():
        while True:
            with contextlib.suppress(OSError):
                if sock.recv(1500)[20] == 0:
                    observations[name]["ping"].append(time.monotonic())

    threading.Thread(target=receive, daemon=True).start()
    while True:
        with contextlib.suppress(OSError):
            sock.send(struct.pack("!BBHI", 8, 0, 0xF7FF, 0))
        time.sleep(INTERVAL_S)


def tcp(name):
    while (sock := socket.socket()).connect_ex((targets[name], PORT)):
        time.sleep(INTERVAL_S)
    try:
        while True:
            # Larger than one segment, so that a wrong MTU or checksum offload shows.
            sock.sendall(bytes(3000))
            if len(sock.recv(3000, socket.MSG_WAITALL)) != 3000:
                raise OSError("closed")
            observations[name]["tcp"].append(time.monotonic())
            time.sleep(INTERVAL_S)
    except OSError as error:
        observations[name]["faults"].append(f"the TCP connection broke: {error}")


def dns(name):
    labels = b"".join(bytes([len(label)]) + label.encode() for label in (name, "weave", "local", ""))
    while True:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock, contextlib.suppress(OSError):
            sock.settimeout(3)
            sock.connect((dns_server, 53))
            sock.send(struct.pack("!6H", 1, 0x100, 1, 0, 0, 0) + labels + struct.pack("!2H", 1, 1))
            response = sock.recv(1500)
            if socket.inet_aton(targets[name]) in response:
                observations[name]["dns"].append(time.monotonic())
            elif observations[name]["dns"] and response[3] & 15 in (0, NXDOMAIN):
                observations[name]["faults"].append(f"DNS answered without its address, rcode {response[3] & 15}")
        time.sleep(2 * INTERVAL_S)


def longest_pause(times, end):
    return round(max(later - earlier for earlier, later in zip(times, [*times[1:], end], strict=True)), 2)


signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
server = socketserver.ThreadingTCPServer(("", PORT), Echo, bind_and_activate=False)
server.allow_reuse_address = True
server.server_bind()
server.server_activate()
threading.Thread(target=server.serve_forever, daemon=True).start()
for target in targets:
    for work in (ping, tcp, dns):
        threading.Thread(target=work, args=(target,), daemon=True).start()
while not all(samples[kind] for samples in observations.values() for kind in ("ping", "tcp", "dns")):
    time.sleep(INTERVAL_S)
with open(f"{result}.ready", "w") as file:
    file.write(str(os.getpid()))
signal.sigwait([signal.SIGTERM])
now = time.monotonic()
summary = {
    name: {"faults": samples["faults"][:5], "tcp_idle": now - samples["tcp"][-1]}
    | {kind: longest_pause(list(samples[kind]), now) for kind in ("ping", "tcp", "dns")}
    for name, samples in observations.items()
}
with open(f"{result}.new", "w") as file:
    json.dump(summary, file)
os.rename(f"{result}.new", result)
# The others' connections to this one are still being measured.
signal.sigwait([signal.SIGTERM])
os._exit(0)
