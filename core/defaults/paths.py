"""The default data and runtime directories, and the Unix sockets."""

DATA_DIRECTORY = "/var/lib/weave"
"""The directory of the journal and the saved configuration, unless WEAVE_DATA_DIR is set."""
RUNTIME_DIRECTORY = "/var/run/weave"
"""The directory of the Unix sockets, unless WEAVE_RUNTIME_DIR overrides it."""
CONTROL_SOCKET, PROXY_SOCKET = "control.sock", "weave.sock"
"""The sockets of the agent and of the Docker proxy, in the runtime directory."""
