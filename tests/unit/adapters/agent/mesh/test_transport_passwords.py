"""Tests connections between agents with and without passwords: authentication, error reports and rate limits."""

import asyncio
import contextlib
import os
import socket
from collections.abc import AsyncIterator, Awaitable, Callable

import pytest

from adapters.agent.mesh import authenticator, framing
from adapters.agent.mesh import transport as module
from adapters.agent.mesh.authenticator import BURST, OWN_TRAILING_NEWLINE
from adapters.agent.mesh.framing import packed
from adapters.agent.mesh.handshake import (
    NOT_ACCEPTED,
    ONLY_LOCAL_PASSWORD,
    ONLY_REMOTE_PASSWORD,
    TOO_MANY,
    WRONG_PASSWORD,
    Handshake,
    Refused,
)
from adapters.agent.mesh.keyring import Keyring
from adapters.agent.mesh.transport import Transport
from adapters.shared.password import NEWLINE_MARKER, NO_KEY, keys_of
from core.events import DialFailed, DialProgressed, LinkDown, LinkUp, ProtocolViolated, Received
from core.health.problems import Problem
from core.protocol.key_derivation import STREAM_PREAMBLE, session_of
from core.protocol.messages import Have, Heartbeat
from core.protocol.wire import encode
from crdt.fact import Origin
from tests.support.timeouts import UNIT_TIMEOUT_S
from tests.unit.adapters.agent.mesh.greeting import LOOPBACK, PREAMBLE_SIZE, connect_and_handshake, perform_handshake
from tests.unit.adapters.agent.watching import Watcher

KEY = b"k" * 32
OTHER = b"o" * 32


def run(test: Callable[[], Awaitable[None]]) -> None:
    asyncio.run(asyncio.wait_for(test(), 2 * UNIT_TIMEOUT_S))


@contextlib.asynccontextmanager
async def listening(key: bytes | None) -> AsyncIterator[tuple[Transport, Watcher, Keyring]]:
    watcher, keyring = Watcher(), Keyring()
    transport = Transport(watcher.report, port=0, host=LOOPBACK, key=key, keyring=keyring)
    await transport.start()
    try:
        yield transport, watcher, keyring
    finally:
        await transport.close()


@contextlib.asynccontextmanager
async def silent_server() -> AsyncIterator[str]:
    """Yield the address of a server that accepts connections and never responds."""
    # Keep references: newer versions of Python close a connection when its writer is garbage-collected.
    writers: list[asyncio.StreamWriter] = []
    server = await asyncio.start_server(lambda _, writer: writers.append(writer), LOOPBACK, 0)
    try:
        yield f"{LOOPBACK}:{server.sockets[0].getsockname()[1]}"
    finally:
        server.close()
        for writer in writers:
            writer.transport.abort()


@contextlib.asynccontextmanager
async def wiretap(port: int) -> AsyncIterator[tuple[int, list[bytes]]]:
    """Run a recording TCP proxy; yield its port and the data that it has forwarded in either direction."""
    captured: list[bytes] = []
    tasks: list[asyncio.Task[None]] = []

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError):
            while data := await reader.read(65_536):
                captured.append(data)
                writer.write(data)
        writer.close()

    async def accepted(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        upstream_reader, upstream_writer = await asyncio.open_connection(LOOPBACK, port)
        for source, sink in ((reader, upstream_writer), (upstream_reader, writer)):
            tasks.append(asyncio.create_task(forward(source, sink)))

    server = await asyncio.start_server(accepted, LOOPBACK, 0)
    try:
        yield server.sockets[0].getsockname()[1], captured
    finally:
        server.close()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


@pytest.mark.parametrize("key", [None, KEY])
def test_both_ends_derive_the_same_session_id_and_secret(key: bytes | None) -> None:
    async def test() -> None:
        async with listening(key) as (peer_a, watcher_a, keyring_a), listening(key) as (peer_b, watcher_b, keyring_b):
            peer_a.dial(f"{LOOPBACK}:{peer_b.port}")
            out_link, in_link = await watcher_a.next(LinkUp), await watcher_b.next(LinkUp)
            assert out_link.session == in_link.session
            assert out_link.is_sealed == in_link.is_sealed == (key is not None)
            secret = keyring_a.secret_of(out_link.session)
            assert secret is not None
            assert secret == keyring_b.secret_of(out_link.session)
            assert session_of(secret) == out_link.session
            peer_a.dial(f"{LOOPBACK}:{peer_b.port}")
            assert (await watcher_a.next(LinkUp, 2)).session != out_link.session

    run(test)


def test_session_secret_expires_after_its_connection_closes(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test() -> None:
        async with listening(KEY) as (peer_a, watcher_a, keys), listening(KEY) as (peer_b, watcher_b, _):
            peer_a.dial(f"{LOOPBACK}:{peer_b.port}")
            up = await watcher_a.next(LinkUp)
            await watcher_b.next(LinkUp)
            peer_b.hangup(watcher_b.all(LinkUp)[0].link)
            await watcher_a.next(LinkDown)
            assert keys.secret_of(up.session) is not None, "frames may still be in flight"
            monkeypatch.setattr("adapters.agent.mesh.keyring.GRACE_S", 0.0)
            assert keys.secret_of(up.session) is None

    run(test)


@pytest.mark.parametrize("key", [None, KEY])
def test_messages_are_plaintext_on_the_wire_only_without_a_password(key: bytes | None) -> None:
    async def test() -> None:
        async with (
            listening(key) as (peer_a, watcher_a, _),
            listening(key) as (peer_b, watcher_b, _),
            wiretap(peer_b.port) as (port, captured),
        ):
            peer_a.dial(f"{LOOPBACK}:{port}")
            link = (await watcher_a.next(LinkUp)).link
            for index in range(20):
                peer_a.send(link, Have(((Origin("telltale", 1), index),)))
            assert (await watcher_b.next(Received, 20)).message == Have(((Origin("telltale", 1), 19),))
            assert (b"telltale" in b"".join(captured)) == (key is None)

    run(test)


def test_rekeying_on_a_live_connection_loses_no_messages(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test() -> None:
        monkeypatch.setattr(framing, "FRAMES_MAX", 3)
        async with listening(KEY) as (peer_a, watcher_a, _), listening(KEY) as (peer_b, watcher_b, _):
            peer_a.dial(f"{LOOPBACK}:{peer_b.port}")
            out_link, in_link = (await watcher_a.next(LinkUp)).link, (await watcher_b.next(LinkUp)).link
            for index in range(200):
                peer_a.send(out_link, Have(((Origin("peer", 1), index),)))
                peer_b.send(in_link, Heartbeat())
            await watcher_b.next(Received, 200)
            await watcher_a.next(Received, 200)
            messages = [event.message for event in watcher_b.all(Received)]
            assert messages == [Have(((Origin("peer", 1), index),)) for index in range(200)]

    run(test)


@pytest.mark.parametrize(
    ("dialler", "acceptor", "dialler_reason", "acceptor_reason"),
    [
        (KEY, None, ONLY_LOCAL_PASSWORD, ONLY_REMOTE_PASSWORD),
        (None, KEY, ONLY_REMOTE_PASSWORD, ONLY_LOCAL_PASSWORD),
        (KEY, OTHER, f"{NOT_ACCEPTED} (EOF)", WRONG_PASSWORD),
        (KEY + NEWLINE_MARKER, OTHER, f"{NOT_ACCEPTED} (EOF); {OWN_TRAILING_NEWLINE}", WRONG_PASSWORD),
        (KEY, OTHER + NEWLINE_MARKER, f"{NOT_ACCEPTED} (EOF)", f"{WRONG_PASSWORD}; {OWN_TRAILING_NEWLINE}"),
    ],
)
def test_password_mismatch_is_reported_on_both_sides(
    dialler: bytes | None, acceptor: bytes | None, dialler_reason: str, acceptor_reason: str
) -> None:
    async def test() -> None:
        async with (
            listening(dialler) as (peer_a, watcher_a, keyring_a),
            listening(acceptor) as (peer_b, watcher_b, keyring_b),
        ):
            target = f"{LOOPBACK}:{peer_b.port}"
            peer_a.dial(target)
            assert await watcher_a.next(DialFailed) == DialFailed(target, dialler_reason)
            down = await watcher_b.next(LinkDown)
            assert down.reason == acceptor_reason
            up = watcher_b.all(LinkUp)[0]
            assert (up.link, up.outbound, up.session, up.is_sealed) == (down.link, False, "", False)
            assert not watcher_a.all(LinkUp)
            assert len(keyring_a._secrets) == len(keyring_b._secrets) == 0

    run(test)


ONE_OR_TWO = (None, KEY, OTHER, KEY + OTHER, OTHER + KEY, KEY + NO_KEY, NO_KEY + KEY, b"3" * 32 + KEY)


@pytest.mark.parametrize("dialler", ONE_OR_TWO, ids=range(8))
@pytest.mark.parametrize("acceptor", ONE_OR_TWO, ids=range(8))
def test_one_dial_finds_a_common_password_if_there_is_one(dialler: bytes | None, acceptor: bytes | None) -> None:
    async def test() -> None:
        async with listening(dialler) as (peer_a, watcher_a, _), listening(acceptor) as (peer_b, _, _):
            peer_a.dial(f"{LOOPBACK}:{peer_b.port}")
            common = [key for key in keys_of(dialler) if key in keys_of(acceptor)]
            if common:
                up = await watcher_a.next(LinkUp)
                assert (up.is_sealed, up.by_old_password) == (common[0] is not None, common[0] != keys_of(dialler)[0])
            else:
                assert "password" in (await watcher_a.next(DialFailed)).reason
            assert len(watcher_a.events) - len(watcher_a.all(DialProgressed)) == 1

    run(test)


def test_older_version_authenticates_with_the_old_password() -> None:
    async def test() -> None:
        assert Handshake(is_dialler=True, key=OTHER).begin().startswith(b"weave\3\3\1"), (
            "the preamble of older versions"
        )
        async with listening(KEY + OTHER) as (transport, watcher, _):
            _, writer = await connect_and_handshake(transport.port, OTHER)
            assert (await watcher.next(LinkUp)).by_old_password
            writer.transport.abort()

    run(test)


def test_old_password_is_tried_next_if_throttling_allows_only_one_attempt() -> None:
    async def test() -> None:
        async with listening(KEY + OTHER) as (peer_a, watcher, _), listening(OTHER) as (peer_b, _, _):
            now = 0.0
            limiter = peer_b._authenticator._incoming = authenticator.AttemptLimiter(lambda: now)
            assert all(limiter.charge(LOOPBACK) for _ in range(BURST - 1))
            peer_a.dial(f"{LOOPBACK}:{peer_b.port}")
            await watcher.next(DialFailed)
            now += authenticator.INTERVAL_S
            peer_a.dial(f"{LOOPBACK}:{peer_b.port}")
            assert (await watcher.next(LinkUp)).by_old_password

    run(test)


def test_plaintext_injected_into_an_encrypted_connection_is_rejected() -> None:
    async def test() -> None:
        async with listening(KEY) as (transport, watcher, _):
            _, writer = await connect_and_handshake(transport.port, KEY)
            await watcher.next(LinkUp)
            # This is what a peer without the session key would send.
            writer.write(packed(encode(Heartbeat())) * 3)
            assert "encrypted frame" in (await watcher.next(ProtocolViolated)).reason
            assert not watcher.all(Received)
            writer.transport.abort()

    run(test)


@pytest.mark.parametrize(
    ("payload", "reason"),
    [
        (b"GET / HTTP/1.1\r\n\r\n", "handshake failed: not the weavenet protocol"),
        (b"weave\1\2", "the peer runs Weave Net"),
        (b"weave\4\5" + bytes(40), "incompatible handshake versions: the peer supports 4..5, this host 3..3"),
        (b"weave\3\3\0", "EOF before the handshake"),
        (b"", "EOF before the handshake"),
        (b"weave\3\3\1" + bytes(50), "EOF in the handshake"),
    ],
)
def test_invalid_handshake_closes_the_connection_and_reports_the_reason(payload: bytes, reason: str) -> None:
    async def test() -> None:
        async with listening(KEY) as (transport, watcher, _):
            reader, writer = await asyncio.open_connection(LOOPBACK, transport.port)
            writer.write(payload)
            writer.write_eof()
            assert (await watcher.next(LinkDown)).reason == reason
            response = await reader.read()
            assert response == b"" or (response.startswith(b"weave") and len(response) == PREAMBLE_SIZE)
            writer.transport.abort()

    run(test)


def test_handshake_with_a_silent_peer_times_out_in_both_directions(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test() -> None:
        monkeypatch.setattr(authenticator, "HANDSHAKE_TIMEOUT_S", 0.05)
        async with listening(KEY) as (peer_a, watcher_a, _), listening(KEY) as (transport, watcher, _):
            reader, _ = await asyncio.open_connection(LOOPBACK, transport.port)
            assert (await watcher.next(LinkDown)).reason == "timed out after 0.05 seconds before the handshake"
            assert await reader.read() == b""

            # The other direction: a server accepts our connection and sends nothing.
            async with silent_server() as address:
                peer_a.dial(address)
                assert "timed out after" in (await watcher_a.next(DialFailed)).reason

    run(test)


def test_inbound_password_guesses_are_throttled_without_blocking_outbound_dials() -> None:
    async def test() -> None:
        async with listening(KEY) as (peer_a, watcher, _), listening(KEY) as (peer_b, _, _):
            for count in range(1, BURST + 3):
                reader, writer = await asyncio.open_connection(LOOPBACK, peer_a.port)
                outcome = await perform_handshake(reader, writer, OTHER)
                assert isinstance(outcome, Refused)
                reason = (await watcher.next(LinkDown, count)).reason
                assert reason == (WRONG_PASSWORD if count <= BURST else TOO_MANY)
                writer.transport.abort()
            # Outbound connections to the throttled address still work.
            peer_a.dial(f"{LOOPBACK}:{peer_b.port}")
            assert (await watcher.next(LinkUp, BURST + 3)).outbound

    run(test)


def test_concurrent_password_guesses_are_throttled() -> None:
    async def test() -> None:
        async with listening(KEY) as (peer_a, watcher, _):
            connections = [await asyncio.open_connection(LOOPBACK, peer_a.port) for _ in range(4 * BURST)]
            await asyncio.gather(*(perform_handshake(reader, writer, OTHER) for reader, writer in connections))
            await watcher.next(LinkDown, 4 * BURST)
            reasons = [down.reason for down in watcher.all(LinkDown)]
            assert reasons.count(WRONG_PASSWORD) <= BURST
            assert reasons.count(TOO_MANY) >= 3 * BURST
            for _, writer in connections:
                writer.transport.abort()

    run(test)


def test_disconnect_counts_as_a_guess_only_after_the_share_was_sent() -> None:
    async def test() -> None:
        async with listening(KEY) as (peer_a, watcher, _):
            first_flight = Handshake(is_dialler=True, key=OTHER).begin()
            counts = []
            for payload in (first_flight[:PREAMBLE_SIZE], first_flight):
                for _ in range(2 * BURST):
                    before = len(watcher.all(LinkDown))
                    reader, writer = await asyncio.open_connection(LOOPBACK, peer_a.port)
                    writer.write(payload)
                    if payload is first_flight:
                        await reader.read(PREAMBLE_SIZE)
                    writer.transport.abort()
                    await watcher.next(LinkDown, before + 1)
                counts.append(sum(down.reason == TOO_MANY for down in watcher.all(LinkDown)))
            assert counts == [0, BURST]

    run(test)


def test_password_guesses_by_a_dialled_server_are_throttled() -> None:
    async def test() -> None:
        async def impersonate(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await perform_handshake(reader, writer, OTHER, is_dialler=False)
            writer.close()

        server = await asyncio.start_server(impersonate, LOOPBACK, 0)
        target = f"{LOOPBACK}:{server.sockets[0].getsockname()[1]}"
        async with listening(KEY) as (peer_a, watcher, _):
            for count in range(1, BURST + 2):
                peer_a.dial(target)
                reason = (await watcher.next(DialFailed, count)).reason
                assert reason.startswith(NOT_ACCEPTED if count <= BURST else TOO_MANY)
        server.close()

    run(test)


def test_idle_handshakes_are_evicted_to_admit_a_real_peer(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test() -> None:
        monkeypatch.setattr(module, "UNAUTHENTICATED_MAX", 4)
        async with listening(None) as (peer_a, _, _), listening(None) as (peer_b, watcher, _):
            idle = [await asyncio.open_connection(LOOPBACK, peer_b.port) for _ in range(10)]
            peer_a.dial(f"{LOOPBACK}:{peer_b.port}")
            assert (await watcher.next(LinkUp)).session
            for reader, _ in idle[:4]:
                with contextlib.suppress(ConnectionResetError):
                    assert await reader.read() == b""
            for _, writer in idle:
                writer.transport.abort()

    run(test)


def test_closing_does_not_wait_for_handshakes() -> None:
    async def test() -> None:
        async with listening(KEY) as (transport, watcher, _):
            reader, writer = await asyncio.open_connection(LOOPBACK, transport.port)
            writer.write(b"weave")
            async with silent_server() as address:
                transport.dial(address)
                await asyncio.sleep(0.05)
                await asyncio.wait_for(transport.close(), UNIT_TIMEOUT_S / 4)
                with contextlib.suppress(ConnectionResetError):
                    assert await reader.read() == b""
                assert watcher.events == list(watcher.all(DialProgressed))

    run(test)


@pytest.mark.parametrize("key", [None, KEY])
def test_stream_transport_request_hands_over_the_raw_socket(key: bytes | None) -> None:
    async def test() -> None:
        streams: list[tuple[bytes, socket.socket]] = []
        watcher = Watcher()
        transport = Transport(
            watcher.report,
            port=0,
            host=LOOPBACK,
            key=key,
            take_stream=lambda tag, connection: streams.append(
                (tag, socket.socket(fileno=os.dup(connection.fileno())))
            ),
        )
        await transport.start()
        # More connections than the guess limit allows: a stream request reveals nothing about the password.
        for number in range(20):
            reader, writer = await asyncio.open_connection(LOOPBACK, transport.port)
            writer.write(STREAM_PREAMBLE + bytes(7) + bytes((number,)))
            while len(streams) == number:
                await asyncio.sleep(0)
            tag, connection = streams[-1]
            assert tag == bytes(7) + bytes((number,))
            connection.setblocking(True)
            connection.sendall(b"heard")
            assert await reader.readexactly(5) == b"heard"
            writer.write(b"said")
            assert await asyncio.to_thread(connection.recv, 4) == b"said"
            connection.close()
            assert await reader.read() == b"", "the transport holds no copy of the socket"
            writer.close()
        await transport.close()
        assert not watcher.all(LinkUp)

    run(test)


def test_stream_request_is_closed_if_there_is_no_handler() -> None:
    async def test() -> None:
        async with listening(None) as (transport, watcher, _):
            reader, writer = await asyncio.open_connection(LOOPBACK, transport.port)
            writer.write(STREAM_PREAMBLE + bytes(8))
            assert await reader.read() == b""
            writer.close()
            assert not watcher.all(LinkUp)

    run(test)


def test_connections_abandoned_in_the_accept_queue_cost_no_attempt() -> None:
    async def test() -> None:
        async with listening(KEY) as (peer_a, watcher_a, _), listening(KEY) as (slow, watcher, _):
            # Blocking calls: the event loop accepts nothing before all these clients have given up.
            for _ in range(3 * BURST):
                with socket.create_connection((LOOPBACK, slow.port)) as client:
                    client.sendall(Handshake(is_dialler=True, key=KEY).begin())
            await watcher.next(LinkDown, 3 * BURST)
            assert {down.code for down in watcher.all(LinkDown)} == {Problem.CONNECTION_CLOSED}
            peer_a.dial(f"{LOOPBACK}:{slow.port}")
            assert (await watcher_a.next(LinkUp)).is_sealed

    run(test)


def test_a_client_that_half_closes_after_its_share_gets_no_reply() -> None:
    async def test() -> None:
        async with listening(KEY) as (transport, _, _):
            client = socket.create_connection((LOOPBACK, transport.port))
            client.sendall(Handshake(is_dialler=True, key=OTHER).begin())
            client.shutdown(socket.SHUT_WR)
            reader, writer = await asyncio.open_connection(sock=client)
            assert await reader.read() == b"", "a reply would allow an uncounted guess"
            writer.close()

    run(test)


def test_many_clients_at_one_address_connect_at_once_with_the_right_password() -> None:
    async def test() -> None:
        async with listening(KEY) as (transport, watcher, _):
            connections = [await asyncio.open_connection(LOOPBACK, transport.port) for _ in range(4 * BURST)]
            outcomes = await asyncio.gather(*(perform_handshake(reader, writer, KEY) for reader, writer in connections))
            assert not [outcome for outcome in outcomes if isinstance(outcome, Refused)]
            assert not watcher.all(LinkDown)
            for _, writer in connections:
                writer.transport.abort()

    run(test)


def test_idle_connections_do_not_use_up_the_attempts_of_their_address() -> None:
    async def test() -> None:
        async with listening(KEY) as (transport, _, _):
            connections = [await asyncio.open_connection(LOOPBACK, transport.port) for _ in range(2 * BURST)]
            connections.append(await connect_and_handshake(transport.port, KEY))
            for _, writer in connections:
                writer.transport.abort()

    run(test)


@pytest.mark.parametrize(("keys", "spent"), [(KEY, BURST), (OTHER + KEY, BURST - 1)])
def test_throttling_is_not_reported_as_a_wrong_password(keys: bytes, spent: int) -> None:
    async def test() -> None:
        async with listening(keys) as (peer_a, watcher_a, _), listening(KEY) as (peer_b, watcher_b, _):
            assert all(peer_b._authenticator._incoming.charge(LOOPBACK) for _ in range(spent))
            peer_a.dial(f"{LOOPBACK}:{peer_b.port}")
            for event in (await watcher_a.next(DialFailed), await watcher_b.next(LinkDown, 1 + BURST - spent)):
                assert event.code is Problem.THROTTLED
                assert "password" not in event.reason

    run(test)


def test_a_peer_that_stalls_after_our_proof_is_not_reported_as_a_wrong_password(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def stall(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        handshake, reply = Handshake(is_dialler=False, key=KEY), b""
        while not reply:
            reply = handshake.receive(await reader.readexactly(handshake.wants))
        writer.write(reply)
        await reader.read()
        writer.close()

    async def test() -> None:
        monkeypatch.setattr(authenticator, "HANDSHAKE_TIMEOUT_S", 1.0)
        server = await asyncio.start_server(stall, LOOPBACK, 0)
        async with listening(KEY) as (peer_a, watcher, _):
            peer_a.dial(f"{LOOPBACK}:{server.sockets[0].getsockname()[1]}")
            failed = await watcher.next(DialFailed)
            assert failed.code is Problem.HANDSHAKE_TIMEOUT
            assert "password" not in failed.reason
        server.close()

    run(test)
