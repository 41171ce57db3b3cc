"""Reads the parameters of an HTTP request. Every route that takes a form uses this parser.

A body that cannot be read completely is refused, because a missing parameter often means "all" or "the default".
"""

from dataclasses import dataclass
from urllib.parse import parse_qsl

from aiohttp import web
from aiohttp.http import HttpProcessingError

from adapters.agent.http.listener import BODY_SIZE_MAX, TooLarge

LIST_SIZE_MAX = 2 * 1024 * 1024
"""The maximum size of a request that lists peers or policies: 4,096 names of maximum length."""
FIELDS_MAX = 16_384
"""The maximum number of request parameters. It exceeds the limits on peers and policies, whose errors are more
specific."""
URL_ENCODED, MULTIPART = "application/x-www-form-urlencoded", "multipart/form-data"
MULTIPART_ERRORS = (ValueError, LookupError, RuntimeError, AssertionError, HttpProcessingError)
"""What the supported versions of aiohttp raise for a malformed multipart body."""

Field = tuple[str, str]


@dataclass(frozen=True, slots=True)
class Form:
    """The parameters of a request. As in Go's `FormValue`, those of the body come before those of the query."""

    fields: tuple[Field, ...]

    def values(self, name: str) -> tuple[str, ...]:
        """Return all values of a parameter."""
        return tuple(value for field, value in self.fields if field == name)

    def value(self, name: str, default: str = "") -> str:
        """Return the first value of a parameter."""
        return next(iter(self.values(name)), default)


async def read_form(request: web.Request, *, size_max: int = BODY_SIZE_MAX) -> Form:
    """Return the parameters of a request. Raises: web.HTTPClientError if its body is malformed or too large."""
    read_fields = _multipart_fields if request.content_type == MULTIPART else _url_encoded_fields
    try:
        fields = await read_fields(request.clone(client_max_size=size_max))
    except web.HTTPRequestEntityTooLarge as error:
        raise TooLarge(size_max) from error
    return Form((*fields, *request.query.items()))


async def _url_encoded_fields(request: web.Request) -> list[Field]:
    # aiohttp's own parser stops at 1,000 fields, and that is not configurable in all supported versions.
    body = (await request.read()).rstrip()
    if body and request.content_type != URL_ENCODED:
        raise web.HTTPUnsupportedMediaType(text=f"the request body is not a form; send it as {URL_ENCODED}\n")
    if body.count(b"&") >= FIELDS_MAX:
        why = f"the request has more than {FIELDS_MAX} parameters; send them in several requests\n"
        raise web.HTTPBadRequest(text=why)
    try:
        return parse_qsl(body.decode(), keep_blank_values=True, errors="strict")
    except UnicodeDecodeError as error:
        raise web.HTTPBadRequest(text="the request body is not valid UTF-8\n") from error


async def _multipart_fields(request: web.Request) -> list[Field]:
    try:
        parts = await request.post()
    except MULTIPART_ERRORS as error:
        raise web.HTTPBadRequest(text=f"the request body is not valid {MULTIPART} in UTF-8\n") from error
    fields = [(name, value) for name, value in parts.items() if isinstance(value, str)]
    if len(fields) < len(parts):
        for upload in parts.values():
            if isinstance(upload, web.FileField):
                upload.file.close()
        raise web.HTTPBadRequest(text="the request body contains a file; send each parameter as text\n")
    return fields
