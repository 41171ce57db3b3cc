"""HTTP/1.1 message parsing and framing (RFC 9112), for the HTTP client and for the pass-through Docker proxy.

A message head (start line and header fields) is kept byte for byte; only the fields that determine framing are
interpreted. A head with ambiguous framing, which would allow request smuggling, is rejected and never repaired. Bodies
are neither modified nor buffered: `Body` tracks the bytes as they stream through, to find the end of the message.

Our own requests, which `http_client.py` sends, use HTTP/1.0, so the response ends when the connection closes.
"""

import re
from typing import NamedTuple
lazy from urllib.parse import quote

ANSWER_SIZE_MAX = 64 * 1024 * 1024
"""The maximum response size in bytes: enough for Docker's list of tens of thousands of containers with their labels."""
PIECE_SIZE = 64 * 1024
"""Bytes that are read at a time."""
BAD = 300
"""The first status that is not a success."""
NOT_FOUND = 404
WITH_BODY = ("POST", "PUT", "PATCH")
"""Methods whose requests have a body, which may be empty."""
IN_PATHS = "%/:?&=+,@"
"""The reserved characters that are not percent-encoded in a path and its query."""

Answer = tuple[int, bytes]
"""Status and body."""
HEAD_SIZE_MAX = 64 * 1024
"""Bytes; Docker's own limit is 1 MiB, its clients send less than 4 KiB."""
FIELDS_MAX = 128
"""Header lines; Docker's clients send ten."""
LENGTH_MAX = 1 << 62
STREAMS = ("application/vnd.docker.raw-stream", "application/vnd.docker.multiplexed-stream")
"""The media types with which Docker hijacks a connection as a raw bidirectional stream: up to API 1.41, and since."""
TOKEN = re.compile(rb"[!#$%&'*+\-.^_`|~0-9A-Za-z]+")
REQUEST_LINE = re.compile(rb"([!#$%&'*+\-.^_`|~0-9A-Za-z]+) ([\x21-\x7e\x80-\xff]+) HTTP/1\.([01])")
STATUS_LINE = re.compile(rb"HTTP/1\.([01]) ([1-9][0-9]{2})(?: [^\r\n]*)?")
HTTP_2 = b"PRI * HTTP/2.0\r\n\r\n"
"""The start of the HTTP/2 connection preface (RFC 9113 §3.4), which an HTTP/1 parser reads as a message head."""
CLOSE, CHUNKED = -1, -2
"""Special body lengths: delimited by closing the connection, and chunked transfer coding."""
LINE_SIZE_MAX = 4096
"""The maximum size of a chunk-size line with its extensions, or of a trailer line, in bytes."""
TRAILER_LINES_MAX = 128
SIZE = re.compile(b"[0-9a-fA-F]{1,15}")


class RequestError(Exception):
    """A server rejected a request, or did not respond. The message is meant for users."""

    def __init__(self, status: int, message: str) -> None:
        """`status` is the HTTP status code; 0 if there was no response."""
        super().__init__(message)
        self.status = status


class HeadError(ConnectionError):
    """The other side sent a malformed or truncated HTTP message."""


class Head(NamedTuple):
    """The start line and header fields of a message."""

    raw: bytes
    """All bytes up to and including the empty line."""
    line: bytes
    """The start line."""
    fields: tuple[tuple[bytes, bytes], ...]
    """Names in lower case and values, in order."""
    is_http_10: bool
    """The sender uses HTTP/1.0."""

    def field(self, name: bytes) -> bytes | None:
        """Return the value of the first field of that name (lower case)."""
        return next((value for key, value in self.fields if key == name), None)

    def has_token(self, name: bytes, token: bytes) -> bool:
        """Return whether a comma-separated field contains a token, ignoring case."""
        return any(
            token == part.strip().lower() for key, value in self.fields if key == name for part in value.split(b",")
        )

    @property
    def keeps_open(self) -> bool:
        """Whether the sender wants a persistent (keep-alive) connection."""
        if self.is_http_10:
            return self.has_token(b"connection", b"keep-alive")
        return not self.has_token(b"connection", b"close")

    def with_length(self, size: int) -> bytes:
        """Return the head with its framing fields replaced by `Content-Length: size`."""
        first, *lines = self.raw.split(b"\r\n")[:-2]
        replaced = (b"content-length", b"transfer-encoding", b"trailer")
        kept = [line for line in lines if line.partition(b":")[0].strip().lower() not in replaced]
        return b"\r\n".join((first, *kept, b"Content-Length: %d" % size, b"", b""))


class Request(NamedTuple):
    """The head of a request."""

    head: Head
    """As received."""
    method: str
    """Case-sensitive."""
    target: str
    """Path and query, not decoded."""
    length: int
    """Bytes of the body, or CHUNKED."""

    @property
    def path(self) -> str:
        """The target without its query, and without the scheme and authority of the absolute form (RFC 9112 §3.2.2)."""
        path = self.target.partition("?")[0]
        return path if path.startswith("/") else "/" + path.partition("://")[2].partition("/")[2]

    @property
    def query(self) -> str:
        """The query string, without the question mark."""
        return self.target.partition("?")[2]


class Response(NamedTuple):
    """The head of a response."""

    head: Head
    """As received."""
    status: int
    """100 to 999."""
    length: int
    """Bytes of the body, or CHUNKED, or CLOSE."""
    is_stream: bool
    """The connection is upgraded or hijacked: from here on it carries raw bytes in both directions."""

    @property
    def is_interim(self) -> bool:
        """Whether this is an interim (1xx) response, which the final response follows."""
        return self.status < 200 and self.status != 101


def quoted(text: str) -> str:
    """Percent-encode a segment of a path, or a value in a query."""
    return quote(text, safe="")


def head_of(method: str, path: str, size: int, kind: str, host: str = "weave") -> bytes:
    """Return the head of a request whose body has `size` bytes of the media type `kind`."""
    if not path.isascii() or not path.isprintable() or " " in path:
        path = quote(path, IN_PATHS)
    fields = [f"{method} {path} HTTP/1.0", f"Host: {host}"]
    if kind:
        fields.append(f"Content-Type: {kind}")
    if size or method in WITH_BODY:
        fields.append(f"Content-Length: {size}")
    return "\r\n".join((*fields, "", "")).encode("ascii")


def parse_response(raw: bytes, method: str) -> Answer:
    """Parse a complete response to a request with that method. Raises: HeadError."""
    if len(raw) > ANSWER_SIZE_MAX:
        raise HeadError(f"the response has more than {ANSWER_SIZE_MAX} bytes")
    end = _end_of_response_head(raw)
    response = read_response(raw[:end], method)
    if response.length not in (CLOSE, len(raw) - end):
        raise HeadError("the response is truncated")
    return response.status, raw[end:]


def parse_field(raw: bytes, name: bytes) -> str:
    """Return a field (lower case) of a response to a GET request; empty if it is missing. Raises: HeadError."""
    response = read_response(raw[: _end_of_response_head(raw)], "GET")
    return (response.head.field(name) or b"").decode("latin-1")


def head_end(data: bytes | bytearray) -> int:
    """Return the size of the head at the start of `data`; 0 if it is still incomplete. Raises: HeadError."""
    end = data.find(b"\r\n\r\n", 0, HEAD_SIZE_MAX)
    if end >= 0:
        return end + 4
    if len(data) >= HEAD_SIZE_MAX:
        raise HeadError(f"the header is longer than {HEAD_SIZE_MAX} bytes")
    return 0


def read_request(raw: bytes) -> Request:
    """Parse the head of a request. Raises: HeadError."""
    head = _head(raw)
    match = REQUEST_LINE.fullmatch(head.line)
    if match is None:
        raise HeadError("the request line is malformed")
    length = _length(head)
    return Request(head, match[1].decode("ascii"), match[2].decode("latin-1"), 0 if length == CLOSE else length)


def read_response(raw: bytes, method: str) -> Response:
    """Parse the head of a response to a request with that method. Raises: HeadError."""
    head = _head(raw)
    match = STATUS_LINE.fullmatch(head.line)
    if match is None:
        raise HeadError("the status line is malformed")
    status = int(match[2])
    length = _length(head)
    if status == 101:
        return Response(head, status, 0, True)
    if method == "HEAD" or status < 200 or status in (204, 304):
        return Response(head, status, 0, False)
    kind = (head.field(b"content-type") or b"").partition(b";")[0].strip().lower().decode("latin-1")
    # Container logs have the same media types but normal framing, and do not hijack the connection.
    return Response(head, status, length, length == CLOSE and status == 200 and kind in STREAMS)


def _end_of_response_head(raw: bytes) -> int:
    end = head_end(raw)
    if not end:
        raise HeadError("the server did not respond with HTTP" if raw else "no response")
    return end


def _head(raw: bytes) -> Head:
    lines = raw.removesuffix(b"\r\n\r\n").split(b"\r\n")
    if len(lines) - 1 > FIELDS_MAX:
        raise HeadError(f"there are more than {FIELDS_MAX} header fields")
    fields = []
    for line in lines[1:]:
        name, colon, value = line.partition(b":")
        if not colon or TOKEN.fullmatch(name) is None or any(byte in value for byte in b"\0\r\n"):
            raise HeadError("a header field is malformed")
        fields.append((name.lower(), value.strip(b" \t")))
    return Head(raw, lines[0], tuple(fields), b"HTTP/1.0" in lines[0])


def _length(head: Head) -> int:
    codings = [value.lower() for name, value in head.fields if name == b"transfer-encoding"]
    lengths = {value: None for name, value in head.fields if name == b"content-length"}
    if codings:
        if codings != [b"chunked"] or lengths or head.is_http_10:
            raise HeadError("Transfer-Encoding is unsupported, or conflicts with Content-Length")
        return CHUNKED
    if not lengths:
        return CLOSE
    (text, *others) = lengths
    if others or not text.isdigit() or len(text) > 19 or int(text) > LENGTH_MAX:
        raise HeadError("Content-Length is malformed")
    return int(text)


class Body:
    """Tracks the framing of one message body as it streams through, to find where it ends."""

    def __init__(self, length: int) -> None:
        """`length` comes from the head: a number of bytes, CHUNKED or CLOSE."""
        self._is_chunked = length == CHUNKED
        self._until_close = length == CLOSE
        self._left = 0 if length in (CHUNKED, CLOSE) else length
        """Bytes to pass through before the next chunk-size line or the end of the body."""
        self._line = b""
        self._is_in_trailer = False
        self._trailer_lines = 0
        self.is_complete = length == 0

    @property
    def ends_with_connection(self) -> bool:
        """Whether the body is delimited by closing the connection."""
        return self._until_close

    def take(self, data: bytes) -> int:
        """Return how many of these bytes belong to the body. Raises: HeadError when a chunk is malformed."""
        if self._until_close:
            return len(data)
        at = 0
        while at < len(data) and not self.is_complete:
            if self._left:
                passed = min(self._left, len(data) - at)
                self._left -= passed
                at += passed
                self.is_complete = not self._left and not self._is_chunked
            else:
                at = self._take_line(data, at)
        return at

    def _take_line(self, data: bytes, at: int) -> int:
        piece = data[at : at + LINE_SIZE_MAX]
        end = piece.find(b"\n")
        self._line += piece if end < 0 else piece[: end + 1]
        if len(self._line) > LINE_SIZE_MAX:
            raise HeadError("a chunk-size or trailer line is too long")
        if end < 0:
            return at + len(piece)
        line, self._line = self._line, b""
        if not line.endswith(b"\r\n"):
            raise HeadError("a chunk-size or trailer line does not end with CRLF")
        self._see_line(line[:-2])
        return at + end + 1

    def _see_line(self, line: bytes) -> None:
        if self._is_in_trailer:
            self._trailer_lines += 1
            self.is_complete = not line
            if self._trailer_lines > TRAILER_LINES_MAX:
                raise HeadError("the trailer is too long")
            return
        digits = line.partition(b";")[0].strip(b" \t")
        if SIZE.fullmatch(digits) is None:
            raise HeadError("the size of a chunk is malformed")
        size = int(digits, 16)
        self._is_in_trailer = size == 0
        # The CRLF after the chunk data passes through unchecked; the daemon rejects a malformed one.
        self._left = size + 2 if size else 0


def decoded(raw: bytes) -> bytes:
    """Decode a complete chunked body. Raises: HeadError."""
    parts: list[bytes] = []
    at = 0
    while True:
        end = raw.find(b"\r\n", at)
        if end < 0:
            raise HeadError("a chunk is truncated")
        size = int(raw[at:end].partition(b";")[0].strip(b" \t"), 16)
        if size == 0:
            return b"".join(parts)
        parts.append(raw[end + 2 : end + 2 + size])
        at = end + 2 + size + 2
