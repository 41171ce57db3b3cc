"""Reads the files and the system state that `decide.py` needs. It decides nothing."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from adapters.shared import saved_config
from adapters.shared.command_line import Failure
from adapters.shared.journal_query import JOURNAL_FILE
from adapters.shared.last_launch import is_recorded, last_data_directory, with_recorded_encryption
from adapters.shared.launch.arguments import DATA_DIR
from adapters.shared.launch.decide import Decision, Refusal, decide
from adapters.shared.launch.inputs import Inputs, Stored
from adapters.shared.launch.missing_config import with_encryption_in_kernel
from adapters.shared.options.settings import launch_arguments


def decide_or_fail(inputs: Inputs) -> Decision:
    """Return the decision. Raises: Failure with the reason of a refusal."""
    decision = decide(inputs)
    if isinstance(decision, Refusal):
        raise Failure(decision.reason)
    return decision


def data_directories(args: Sequence[str], env: Mapping[str, str], *, has_unit: bool) -> tuple[Stored, Stored | None]:
    """Return `Inputs.last` and `Inputs.chosen` for the arguments and variables of an agent. Raises: LaunchError."""
    name = launch_arguments(args).value(DATA_DIR) or env.get("WEAVE_DATA_DIR")
    directory = last_data_directory(env, otherwise=Path(name) if name else None)
    last = _read(directory, has_unit=has_unit)
    is_missing = is_recorded(directory, env) and not last.has_config and not last.has_journal
    last = replace(last, config=with_recorded_encryption(last.config, directory, env), is_missing=is_missing)
    if not name:
        return last, None
    return last, last if Path(name).resolve() == directory.resolve() else _read(Path(name), has_unit=has_unit)


def _read(directory: Path, *, has_unit: bool) -> Stored:
    config = with_encryption_in_kernel(saved_config.load(directory, is_unit=has_unit), directory)
    return Stored(directory, config, saved_config.has_files(directory), (directory / JOURNAL_FILE).exists())
