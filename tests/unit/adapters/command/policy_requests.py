"""The type of the fixture `requests`: the method, path and form of each request of `weave policy`."""

Requests = list[tuple[str, str, list[tuple[str, str]]]]
