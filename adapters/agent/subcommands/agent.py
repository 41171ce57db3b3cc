"""The command `weave agent`: runs the agent in this process until it stops."""

import os
import sys

from adapters.agent import main
from adapters.agent.lifecycle import startup
from adapters.agent.lifecycle.service_managers import remember
from adapters.agent.subcommands.stop_and_reset import remove_all
from adapters.agent.wiring import skipped_releases
from adapters.shared.agent_process import (
    ALREADY_RUNNING,
    EXIT_RUNNING,
    LaunchError,
    end,
    record_crash,
    remove_pid,
    running_pid,
    write_options,
    write_pid,
)
from adapters.shared.command_line import Failure, ensure_root, protect_files
from adapters.shared.password import PasswordError
lazy from adapters.agent.kubernetes import uninstall


def agent(args: list[str]) -> int:
    """Run the agent. Raises: Failure."""
    internal, args = startup.split_internal(args)
    protect_files()
    ready_fd = startup.open_ready_fd(internal, os.environ)
    try:
        start = startup.resolve(args, internal, os.environ, is_awaited=ready_fd is not None)
        skipped_releases.check_kernel_objects(start.settings)
    except (Failure, LaunchError, PasswordError, OSError) as error:
        main.report_to_launcher(ready_fd, str(error))
        if isinstance(error, PermissionError):
            ensure_root()
        raise Failure(str(error) if isinstance(error, Failure) else f"weave agent: {error}") from error
    settings = start.settings
    if start.replaces is not None:
        # Unlike 'weave stop', this keeps the DNS server, the Docker processes and the sleeve running.
        end(start.replaces, is_replaced=True)
    if running_pid(settings.runtime) is not None:
        print(ALREADY_RUNNING, file=sys.stderr)
        return EXIT_RUNNING
    settings.runtime.mkdir(parents=True, exist_ok=True, mode=0o700)
    write_pid(settings.runtime)
    write_options(settings.runtime, start.args)
    skipped_releases.record_check(settings.runtime)
    remember(settings.runtime, os.environ)
    try:
        status = main.run(start, ready_fd)
    except Exception:
        record_crash(settings.runtime)
        raise
    remove_pid(settings.runtime)
    if settings.config.is_node and uninstall.is_removed(os.environ):
        uninstall.remove_runtime_config(os.environ)
        remove_all(settings)
        uninstall.empty(settings.runtime, settings.data)
        return 0
    return status
