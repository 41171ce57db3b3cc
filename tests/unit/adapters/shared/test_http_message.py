"""Tests HTTP header and body parsing: ambiguous messages are rejected, and input may arrive in chunks of any size."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from adapters.shared.http_message import (
    CHUNKED,
    CLOSE,
    FIELDS_MAX,
    HEAD_SIZE_MAX,
    Body,
    HeadError,
    decoded,
    head_end,
    read_request,
    read_response,
)

CHUNKS = b"5\r\nhallo\r\n1F;ext=1\r\n" + b"x" * 31 + b"\r\n0\r\nTrailer: a\r\n\r\n"


def request(*lines: bytes) -> bytes:
    return b"\r\n".join((*lines, b"", b""))


def test_typical_docker_client_requests_are_parsed() -> None:
    raw = request(b"POST /v1.41/exec/ab/start HTTP/1.1", b"Host: ", b"Content-Length: 31", b"Connection: Upgrade")
    parsed = read_request(raw)
    assert (parsed.method, parsed.path, parsed.length) == ("POST", "/v1.41/exec/ab/start", 31)
    assert read_request(request(b"PUT /a?x=1 HTTP/1.1", b"Transfer-Encoding: chunked")).length == CHUNKED
    assert read_request(request(b"GET /a?x=1 HTTP/1.1")).query == "x=1"


@pytest.mark.parametrize(
    "lines",
    [
        (b"GET  / HTTP/1.1",),
        (b"GET / HTTP/2.0",),
        (b"GET /\x00 HTTP/1.1",),
        (b"GET / HTTP/1.1", b"Host : a"),
        (b"GET / HTTP/1.1", b" folded: a"),
        (b"GET / HTTP/1.1", b"a: b\nc: d"),
        (b"GET / HTTP/1.1", b"Content-Length: -1"),
        (b"GET / HTTP/1.1", b"Content-Length: 1", b"Content-Length: 2"),
        (b"GET / HTTP/1.1", b"Content-Length: 1", b"Transfer-Encoding: chunked"),
        (b"GET / HTTP/1.1", b"Transfer-Encoding: gzip, chunked"),
        (b"GET / HTTP/1.1", b"Transfer-Encoding: identity"),
        (b"GET / HTTP/1.0", b"Transfer-Encoding: chunked"),
        (b"GET / HTTP/1.1", b"Content-Length: 99999999999999999999"),
        (b"GET / HTTP/1.1", *[b"a: b"] * (FIELDS_MAX + 1)),
    ],
)
def test_ambiguous_or_malformed_request_head_is_rejected(lines: tuple[bytes, ...]) -> None:
    with pytest.raises(HeadError):
        read_request(request(*lines))


def test_unterminated_head_is_rejected_at_the_size_limit() -> None:
    assert head_end(b"GET / HTTP/1.1\r\n") == 0
    with pytest.raises(HeadError):
        head_end(b"a" * HEAD_SIZE_MAX)


@given(st.binary(max_size=200))
def test_arbitrary_bytes_parse_as_a_head_or_raise_head_error(data: bytes) -> None:
    for read in (read_request, lambda raw: read_response(raw, "GET")):
        try:
            read(data + b"\r\n\r\n")
        except HeadError:
            continue


@given(st.lists(st.binary(min_size=1, max_size=20), max_size=20))
def test_arbitrary_bytes_parse_as_a_chunked_body_or_raise_head_error(pieces: list[bytes]) -> None:
    body = Body(CHUNKED)
    for piece in pieces:
        try:
            assert 0 <= body.take(piece) <= len(piece)
        except HeadError:
            return


def test_response_framing_depends_on_method_status_and_content_type() -> None:
    stream = request(b"HTTP/1.1 200 OK", b"Content-Type: application/vnd.docker.multiplexed-stream")
    assert read_response(stream, "POST").is_stream
    assert read_response(request(b"HTTP/1.1 101 UPGRADED"), "POST").is_stream
    with_end = request(b"HTTP/1.1 200 OK", b"Content-Type: application/vnd.docker.raw-stream", b"Content-Length: 3")
    assert not read_response(with_end, "GET").is_stream
    assert read_response(request(b"HTTP/1.1 200 OK", b"Content-Length: 3"), "HEAD").length == 0
    assert read_response(request(b"HTTP/1.1 204 No Content"), "POST").length == 0
    assert read_response(request(b"HTTP/1.0 200 OK"), "GET").length == CLOSE
    assert read_response(request(b"HTTP/1.1 100 Continue"), "POST").is_interim


@pytest.mark.parametrize("size", range(1, len(CHUNKS) + 1))
def test_the_end_of_a_chunked_body_is_found_in_pieces_of_any_size(size: int) -> None:
    data, body, offset = CHUNKS + b"next", Body(CHUNKED), 0
    while not body.is_complete:
        offset += body.take(data[offset : offset + size])
    assert data[offset:] == b"next"
    assert decoded(CHUNKS) == b"hallo" + b"x" * 31


@pytest.mark.parametrize(
    "bad", [b"x\r\n", b"\r\n", b"-1\r\n", b"1\n", b"f" * 16 + b"\r\n", b"1" * 5000, b"0x5\r\nhallo"]
)
def test_a_malformed_chunk_is_refused(bad: bytes) -> None:
    with pytest.raises(HeadError):
        Body(CHUNKED).take(bad)


def test_chunked_body_with_too_many_trailers_is_rejected() -> None:
    body = Body(CHUNKED)
    with pytest.raises(HeadError):
        body.take(b"0\r\n" + b"a: b\r\n" * 200)


def test_setting_content_length_replaces_only_the_framing_headers() -> None:
    raw = request(b"POST /a HTTP/1.1", b"X-Odd:  kept ", b"transfer-encoding: chunked", b"Trailer: x")
    assert read_request(raw).head.with_length(7) == request(b"POST /a HTTP/1.1", b"X-Odd:  kept ", b"Content-Length: 7")
