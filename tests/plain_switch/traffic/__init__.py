"""The applications: for each kind of traffic, a function that sends it and reports what was seen."""

from collections.abc import Callable
from typing import Any

from tests.plain_switch import steps
from tests.plain_switch.observation import Exchange
from tests.plain_switch.stage import Stage
from tests.plain_switch.traffic import frames, tcp, udp

EXCHANGES: dict[type[steps.Traffic], Callable[[Stage, Any], Exchange]] = {
    steps.Datagram: udp.request,
    steps.Push: udp.push,
    steps.Multicast: udp.multicast,
    steps.BusyCall: udp.busy_call,
    steps.Ping: udp.ping,
    steps.Connect: tcp.connect,
    steps.Talk: tcp.talk,
    steps.Shutdown: tcp.shutdown,
    steps.Close: tcp.close,
    steps.Frame: frames.send,
}
