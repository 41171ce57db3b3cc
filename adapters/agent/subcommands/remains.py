"""The commands `weave stop` and `weave reset`, after the agent has ended: remove what outlives it."""

from __future__ import annotations

import os

from adapters.agent import main
from adapters.agent.children.handover import stop_processes
from adapters.agent.storage.journal_file import JournalError
from adapters.agent.subcommands import docker_containers
from adapters.shared.command_line import Failure, tell
from adapters.shared.docker.proxy import STATIC_ADDRESSES_FILE
from adapters.shared.launch_options import last_settings, record_data_directory
from adapters.shared.options.settings import Settings, runtime_directory


def stop(_words: list[str]) -> int:
    """End the processes that would wait for another agent."""
    runtime = runtime_directory(os.environ)
    # The sleeve of an earlier agent goes on until that of the next one is ready, which an agent may not live to see.
    main.stop_leftovers(runtime)
    stop_processes(runtime)
    try:
        docker_containers.restore_dns_servers(last_settings())
    except Failure as error:
        tell(f"WARNING: DNS may not work in Docker containers until the next launch: {error}")
    return 0


def reset(_words: list[str]) -> int:
    """Remove all that there is of weave on this host. Raises: Failure."""
    # Port and bridge may be others than usual.
    settings = last_settings()
    remove_all(settings)
    (settings.data / STATIC_ADDRESSES_FILE).unlink(missing_ok=True)
    record_data_directory(None, os.environ)
    docker_containers.release(settings)
    return 0


def uninstall(_words: list[str]) -> int:
    """Let containers do without weavenet, because its package is being removed. Raises: Failure."""
    settings = last_settings()
    main.stop_leftovers(settings.runtime)
    stop_processes(settings.runtime)
    docker_containers.release(settings)
    return 0


def remove_all(settings: Settings) -> None:
    """Remove all that agents with these settings have left. Raises: Failure."""
    stop_processes(settings.runtime)
    main.stop_leftovers(settings.runtime)
    try:
        main.reset(settings)
    except JournalError as error:
        raise Failure(str(error)) from error
    except OSError as error:
        reason = ": ".join(filter(None, (error.filename, error.strerror or str(error))))
        raise Failure(f"the reset is incomplete: {reason}; fix that, then run 'weave reset --force'") from error
