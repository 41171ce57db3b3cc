"""Deletes the conntrack entries of UDP flows whose port no longer forwards to their backend, in the background.

All packets of a tracked flow get the NAT mapping of its first packet. A TCP connection keeps its backend until it
closes, but a UDP flow never closes: a client that keeps sending would stay bound to a removed backend, or to none even
after one was added.

A DNAT table reports its listeners after it has written them, so a deletion never precedes the change of the rules.
Clients control the number of flows, so the deletion runs on a thread of its own, which exists only while there is work.
It inherits the network namespace of the caller, and the process waits for it before it exits.
"""

import errno
import threading
import traceback
from collections.abc import Iterable, Sequence
from functools import partial
from ipaddress import IPv4Interface

from core.kernel.nat_objects import Listener
from core.ordered_set import OrderedSet
from datapath.firewall import conntrack, nested_subnets
from datapath.firewall.conntrack import AddressPort, UdpFlow

THREAD_NAME = "stale-udp-flows"
RETRY_MIN_S, RETRY_MAX_S = 0.1, 30.0
"""The exponential backoff after a failure."""
Backends = dict[AddressPort, tuple[AddressPort, ...]]
"""The backends of each UDP listener. Its address is empty if it listens on all addresses."""


class StaleUdpFlows:
    """The UDP flows of one DNAT table."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._backends: Backends = {}
        """Empty at first, so a new agent checks all its ports: the previous one may have been killed too early."""
        self._pending: OrderedSet[AddressPort] = OrderedSet()
        """The listeners that have changed since the current pass began."""
        self._nested: list[IPv4Interface] = []
        self._is_running = False
        self._alarm = ""

    def alarm(self) -> str:
        """Return why the last attempt failed; empty if it succeeded. Any thread may call this."""
        return self._alarm

    def reset(self, old: Iterable[Listener], new: Iterable[Listener]) -> None:
        """Start to delete the flows that are stale now that the table has `new` instead of `old`. Does not wait.

        Listeners that differ from those of the previous call also count as changed. Raises: OSError (EAGAIN) if no
        thread can be started; the next call then tries again.
        """
        before, after = _backends(old), _backends(new)
        with self._lock:
            for earlier in (before, self._backends):
                self._pending.add_all(key for key in earlier | after if earlier.get(key) != after.get(key))
            self._backends = after
            self._start()

    def reset_sources(self, nested: Sequence[str]) -> None:
        """Start to delete the flows that are stale now that `NatRules.nested` has been written. Raises: as `reset`."""
        addresses = nested_subnets.narrowest_first(nested)
        with self._lock:
            if addresses != self._nested:
                self._nested = addresses
                self._pending.add_all(self._backends)
            self._start()

    def _start(self) -> None:
        """Start the thread if there is work. The caller holds the lock."""
        if self._pending and not self._is_running:
            try:
                threading.Thread(target=self._run, name=THREAD_NAME, daemon=False).start()
            except RuntimeError as error:
                raise OSError(errno.EAGAIN, f"cannot delete stale conntrack entries: {error}") from error
            self._is_running = True

    def _run(self) -> None:
        retry_s, failed = RETRY_MIN_S, OrderedSet[AddressPort]()
        while changed := self._take_pending(failed):
            ports = dict.fromkeys(port for _, port in changed)
            try:
                if conntrack.may_track():
                    conntrack.delete_stale_udp(ports, partial(self._is_stale, changed))
            except Exception as error:
                if not failed and not isinstance(error, OSError):
                    traceback.print_exc()
                self._alarm = (
                    f"cannot delete stale conntrack entries, so UDP clients of port {min(ports)} may not reach its "
                    f"current backends: {error}; retrying"
                )
                # This sleeps, but wakes up when the process exits.
                threading.main_thread().join(retry_s)
                retry_s = min(2 * retry_s, RETRY_MAX_S)
                failed = changed if threading.main_thread().is_alive() else OrderedSet()
            else:
                self._alarm, retry_s, failed = "", RETRY_MIN_S, OrderedSet()

    def _take_pending(self, failed: OrderedSet[AddressPort]) -> OrderedSet[AddressPort]:
        """Return the listeners for the next pass. If there are none, the thread must exit."""
        with self._lock:
            changed, self._pending = OrderedSet((*failed, *self._pending)), OrderedSet()
            self._is_running = bool(changed)
        return changed

    def _is_stale(self, changed: OrderedSet[AddressPort], flow: UdpFlow) -> bool:
        """Judge a flow by the latest listeners, because they may change again during a pass."""
        backends, wildcard = self._backends, ("", flow.destination[1])
        if flow.destination not in changed and wildcard not in changed:
            return False
        current = backends.get(flow.destination, backends.get(wildcard, ()))
        return flow.backend not in current or nested_subnets.has_stale_source(flow, self._nested)


def _backends(listeners: Iterable[Listener]) -> Backends:
    return {(item.address, item.port): item.targets for item in listeners if item.protocol == "udp"}
