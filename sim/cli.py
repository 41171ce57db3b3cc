"""The `weave sim` command: parses arguments, calls the simulator, and prints the results.

An invalid argument or file is reported in one line. The exit status is 1 for errors and for runs that violate an
invariant. Ctrl-C keeps the results so far.
"""

import argparse
import os
import sys
import time
import warnings
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from core.coverage_marks import MARKS
from core.formats.numbers import whole_number
from core.formats.recording import PREFIX as RECORDING
from sim.expected.state import Violation
from sim.explore.campaign import Engine, explore
from sim.explore.dask_cluster import Cluster
from sim.explore.local_workers import EngineError
from sim.explore.progress import Progress
from sim.explore.results import Ledger, LedgerError, headline
from sim.mistakes import ScenarioWarning, expectation_mistakes
from sim.recording import replay_recording
from sim.report.host_status import summary
from sim.report.picture.drawing import TooManyHostsError
from sim.report.timeline import show
from sim.run import PROFILES, Report, Run, play, run_seed
from sim.scenario import Scenario
from sim.scenario_file import ScenarioError, dump, load
from sim.scenario_help import scenario_help
from sim.shrink import RUNS_MAX, NoViolationError, Shrunk, shrink
from sim.shrink_liveness import shrink_failure

INTERRUPTED = 130
"""The shell's conventional exit status after Ctrl-C."""
UNWRITABLE = "backslashreplace"
"""The encoding error handler for lone surrogates, which writes them as JSON escapes."""
TAIL_SHOWN = 20
"""Number of trace lines that are printed before a violation."""
SEED_MAX = 1 << 63
SCENARIO_SIZE_MAX = 256 * 1024 * 1024
"""In bytes."""
RECORDING_SIZE_MAX = 4097 * 1024 * 1024
"""Bytes; `weave launch --record-limit` allows 4096 MiB."""


class Failure(Exception):
    """An error that is printed before the command exits with status 1."""


def main(argv: Sequence[str]) -> int:
    """Run `weave sim` with the given arguments, and return the exit status."""
    try:
        args = _parser().parse_args(argv)
    except SystemExit as end:
        return 1 if end.code else 0
    try:
        # `_print_warnings` prints these warnings, with the name of the file.
        with warnings.catch_warnings(action="ignore", category=ScenarioWarning):
            status: int = args.action(args)
    except (Failure, LedgerError, EngineError) as error:
        print(f"weave sim: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("weave sim: interrupted", file=sys.stderr)
        return INTERRUPTED
    return status


def help_text() -> str:
    """Return the help texts of all subcommands, for the reference."""
    parser = _parser()
    verbs = [action for action in parser._actions if isinstance(action, argparse._SubParsersAction)]
    return "\n".join(choice.format_help() for verb in verbs for choice in verb.choices.values())


# Subcommands.


def _explore(args: argparse.Namespace) -> int:
    if args.resume and args.out is None:
        raise Failure("--resume needs --out FILE, the results file to continue")
    seeds, out = args.seeds, args.out
    progress = Progress(len(seeds), sys.stderr, time.monotonic)
    engine = _engine(args)
    ledger = None if out is None else Ledger(out, profile=args.profile, is_resumed=args.resume)
    try:
        campaign = explore(
            seeds,
            jobs=args.jobs,
            profile=args.profile,
            engine=engine,
            ledger=ledger,
            folder=Path() if out is None else out.parent,
            watcher=progress,
        )
    except OSError as error:
        raise Failure(f"cannot write {error.filename or 'a file'}: {error.strerror}") from error
    finally:
        if ledger is not None:
            ledger.close()
    print(campaign)
    if campaign.is_interrupted or campaign.lost:
        how = "add --resume to the same command" if out is not None else "use --out FILE and --resume"
        print(f"{campaign.total - campaign.tally.seeds} seeds are left; to continue, {how}", file=sys.stderr)
    if campaign.is_interrupted:
        return INTERRUPTED
    return 0 if campaign.is_clean else 1


def _shrink(args: argparse.Namespace) -> int:
    argument = args.scenario
    source = _seed_or_file(argument)
    scenario = run_seed(source, profile=args.profile).scenario if isinstance(source, int) else source
    out = args.out or Path(argument).with_name(f"{Path(argument).stem}-small.json")
    search = shrink_failure if args.mark is None else partial(shrink, fails=partial(_mark_reached, args.mark))
    try:
        small = search(scenario, runs_max=args.max_runs, watch=_ShrinkProgress(sys.stderr.isatty()))
    except NoViolationError as error:
        what = str(error) if args.mark is None else f"the run does not reach the coverage mark {args.mark}"
        raise Failure(f"{argument}: {what}; nothing to shrink") from error
    title = f"{headline(small.violation)} (seed {scenario.seed})"
    if scenario.title and not scenario.title.startswith("Seed "):
        title = scenario.title
    _write(out, replace(small.scenario, title=title))
    steps, hosts = len(small.scenario.steps), len(small.scenario.hosts)
    print(
        f"{small.runs} runs: reduced {len(scenario.steps)} steps on {len(scenario.hosts)} hosts to {steps} on {hosts}"
    )
    if not small.is_smallest:
        print("the result may not be minimal: run 'weave sim shrink' on it again")
    print(headline(small.violation))
    print(f"    weave sim replay {out}\n    weave sim timeline {out} --html {out.with_suffix('.html')}")
    return 0


def _replay(args: argparse.Namespace) -> int:
    path = args.file
    until_ms = None if args.until is None else round(args.until * 1000)
    if _read(path).startswith(RECORDING):
        return replay_recording(path, until_ms, sys.stdout)
    scenario = _load(path)
    if until_ms is not None and until_ms > scenario.until_ms:
        text = f"faults end at {scenario.until_ms / 1000} s; omit --until to see the final result"
        raise Failure(f"{path}: {text}")
    run = Run(scenario)
    if args.trace:
        run.world.trace.listener = _print_safely
    if until_ms is None:
        report = run.play()
        _print_warnings(path, report.warnings)
        return _print_report(scenario, report, is_traced=args.trace)
    try:
        run.until(until_ms)
    except Violation as violation:
        print(f"VIOLATED at {run.world.now_us / 1000:.3f} ms: {violation}")
        return 1
    print(f"at {until_ms / 1000} s, proof so far {run.world.trace.value}")
    for line in summary(run.world):
        _print_safely(line)
    return 0


def _timeline(args: argparse.Namespace) -> int:
    argument = args.scenario
    try:
        scenario = _seed_or_file(argument)
        timeline = show(scenario, profile=args.profile, from_s=args.begin, until_s=args.until)
        _print_warnings(argument, timeline.story.report.warnings)
        for path, output_format in ((args.html, "html"), (args.svg, "svg")):
            if path is not None:
                path.write_text(getattr(timeline, output_format), encoding="utf-8")
    except TooManyHostsError as error:
        raise Failure(f"{argument}: {error}") from error
    except OSError as error:
        raise Failure(f"cannot write {error.filename}: {error.strerror}") from error
    if args.html is None and args.svg is None:
        _print_safely(timeline.text.rstrip("\n"))
    return 0


def _record(args: argparse.Namespace) -> int:
    report = run_seed(args.seed, profile=args.profile)
    title = f"Seed {args.seed}: {headline(report.violation) or 'all invariants hold'}"
    try:
        with args.file.open("x", encoding="utf-8", errors=UNWRITABLE) as file:
            file.write(dump(replace(report.scenario, title=title)))
    except FileExistsError as error:
        raise Failure(f"{args.file} already exists: remove it, or choose another name") from error
    except OSError as error:
        raise Failure(f"cannot write {args.file}: {error.strerror}") from error
    print(f"{args.file}: {len(report.scenario.steps)} steps, {title}")
    return 0


# Helpers.


def _print_report(scenario: Scenario, report: Report, *, is_traced: bool) -> int:
    """Print the result of a run, and return the exit status."""
    if report.violation and not is_traced:
        _print_safely("\n".join(report.tail[-TAIL_SHOWN:]))
    if scenario.title:
        _print_safely(scenario.title)
    skipped = len(report.skipped)
    if skipped:
        print(
            f"{skipped} of {len(scenario.steps)} steps were skipped because they did not apply at their scheduled time"
        )
    _print_safely(str(report))
    return 1 if report.violation else 0


def _print_warnings(file: Path | str, texts: Iterable[str]) -> None:
    for text in texts:
        print(f"weave sim: warning: {file}: {text}", file=sys.stderr)


def _mark_reached(mark: str, scenario: Scenario) -> str:
    return f"mark: {mark} was reached" if play(scenario).marks.get(mark) else ""


class _ShrinkProgress:
    """Prints the progress of shrinking."""

    def __init__(self, is_terminal: bool) -> None:
        self._is_terminal = is_terminal
        self._printed_counts: tuple[int, int] = (0, 0)

    def __call__(self, small: Shrunk) -> None:
        counts = len(small.scenario.steps), len(small.scenario.hosts)
        line = f"{small.runs} runs: {counts[0]} steps, {counts[1]} hosts, {small.scenario.until_ms / 1000} s of faults"
        if self._is_terminal:
            print(f"\r\033[K{line}", end="", file=sys.stderr, flush=True)
        elif counts != self._printed_counts:
            print(line, file=sys.stderr, flush=True)
        self._printed_counts = counts


def _engine(args: argparse.Namespace) -> Engine | None:
    """Return the engine that runs the seeds, or None for local worker processes."""
    if args.engine == "local":
        if args.scheduler is not None:
            raise Failure("--scheduler needs --engine dask")
        return None
    if args.scheduler is None:
        raise Failure("--engine dask needs --scheduler ADDRESS, like tcp://10.1.2.3:8786")
    if args.jobs is not None:
        raise Failure("--jobs applies only to --engine local: start more Dask workers instead")
    return Cluster(args.scheduler, args.profile)


def _seed_or_file(argument: str) -> int | Scenario:
    """Interpret an argument as a scenario file if that exists, and otherwise as a seed if it is a number."""
    path = Path(argument)
    if argument.isdigit() and not os.path.exists(path):
        try:
            return _seed(argument)
        except argparse.ArgumentTypeError as error:
            raise Failure(str(error)) from error
    return _load(path)


def _print_safely(text: str) -> None:
    """Print text, replacing characters that cannot be encoded, such as a lone surrogate in a name."""
    print(text.encode(errors="replace").decode())


def _read(path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            data = file.read(len(RECORDING))
            size_max = RECORDING_SIZE_MAX if data == RECORDING else SCENARIO_SIZE_MAX
            data += file.read(size_max)
    except OSError as error:
        raise Failure(f"cannot read {path}: {error.strerror}") from error
    if len(data) > size_max:
        raise Failure(f"{path} exceeds the size limit of {size_max} bytes")
    return data


def _load(path: Path) -> Scenario:
    data = _read(path)
    if data.startswith(RECORDING):
        raise Failure(f"{path} is a recording of one agent, not a scenario: use 'weave sim replay'")
    try:
        scenario = load(data)
    except ScenarioError as error:
        raise Failure(f"{path}: {error}") from error
    _print_warnings(path, expectation_mistakes(scenario))
    return scenario


def _write(path: Path, scenario: Scenario) -> None:
    try:
        path.write_text(dump(scenario, omits_defaults=True), encoding="utf-8", errors=UNWRITABLE)
    except OSError as error:
        raise Failure(f"cannot write {path}: {error.strerror}") from error


# Arguments.


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="weave sim",
        description="Run whole networks in a deterministic simulator. A numeric seed determines every event of a run.",
        epilog="Example: weave sim explore --seeds 0:100",
    )
    text = "list the settings, expectations and steps of a scenario, and exit"
    parser.add_argument("--help-scenarios", action=_ScenarioHelp, nargs=0, help=text)
    verbs = parser.add_subparsers(metavar="VERB", required=True)

    def verb(name: str, action: Callable[[argparse.Namespace], int], text: str) -> argparse.ArgumentParser:
        subparser = verbs.add_parser(name, help=text, description=text)
        subparser.set_defaults(action=action)
        return subparser

    command = verb("explore", _explore, "Run many seeds, and write a scenario file for each that fails.")
    command.add_argument(
        "--seeds", type=_seeds, required=True, metavar="A:B", help="seeds from A up to, but not including, B"
    )
    command.add_argument("--jobs", type=_count, metavar="N", help="number of worker processes (one per CPU)")
    command.add_argument("--out", type=Path, metavar="FILE", help="write a JSON line per seed")
    command.add_argument("--resume", action="store_true", help="continue FILE: skip the seeds in it")
    text = "where to run: local (processes on this machine) or dask, a cluster (local)"
    command.add_argument("--engine", choices=("local", "dask"), default="local", metavar="NAME", help=text)
    command.add_argument(
        "--scheduler", metavar="ADDRESS", help="address of the Dask scheduler, like tcp://10.1.2.3:8786"
    )
    _add_profile(command)
    command = verb("shrink", _shrink, "Make a failing scenario as small as possible.")
    command.add_argument("scenario", metavar="FILE|SEED", help="scenario file, or a seed")
    command.add_argument("-o", "--out", type=Path, metavar="OUT", help="output file (the scenario's name with -small)")
    text = "shrink while this coverage mark is reached, instead of a violation"
    command.add_argument("--mark", choices=sorted(MARKS), metavar="NAME", help=text)
    command.add_argument(
        "--max-runs", type=_count, default=RUNS_MAX, metavar="N", help=f"maximum number of runs ({RUNS_MAX})"
    )
    _add_profile(command)
    command = verb("replay", _replay, "Run a scenario or a recording of `weave launch --record`, and print the result.")
    command.add_argument("file", type=Path, metavar="FILE", help="scenario file or recording")
    command.add_argument(
        "--until", type=_seconds, metavar="SECONDS", help="stop at this time, and show the state of every host"
    )
    command.add_argument("--trace", action="store_true", help="print every event and its effects")
    command = verb("timeline", _timeline, "Show the timeline of a run, as text, HTML or SVG.")
    command.add_argument("scenario", metavar="FILE|SEED", help="scenario file, or a seed")
    command.add_argument("--html", type=Path, metavar="OUT", help="write a self-contained web page")
    command.add_argument("--svg", type=Path, metavar="OUT", help="write an SVG image")
    text = "only events from this time on"
    command.add_argument("--from", dest="begin", type=_seconds, default=0.0, metavar="SECONDS", help=text)
    command.add_argument("--until", type=_seconds, metavar="SECONDS", help="only events before this time")
    _add_profile(command)
    command = verb("record", _record, "Write the scenario of a seed to a file.")
    command.add_argument("file", type=Path, metavar="FILE", help="file to write")
    command.add_argument("seed", type=_seed, metavar="SEED", help="seed of the scenario")
    _add_profile(command)
    return parser


class _ScenarioHelp(argparse.Action):
    """Prints the reference for scenarios and exits, as `--help` does."""

    def __call__(self, parser: argparse.ArgumentParser, *_: object, **__: object) -> None:
        print(scenario_help())
        parser.exit()


def _add_profile(parser: argparse.ArgumentParser) -> None:
    text = f"area to focus on: {', '.join(PROFILES)} ({PROFILES[0]})"
    parser.add_argument("--profile", choices=PROFILES, default=PROFILES[0], metavar="NAME", help=text)


def _seeds(text: str) -> range:
    first, colon, last = text.partition(":")
    begin = _seed(first)
    end = _seed(last) if colon else begin + 1
    if begin >= end:
        raise argparse.ArgumentTypeError(f"the range {text!r} is empty: expected A:B with A less than B, like 0:300")
    return range(begin, end)


def _seed(text: str) -> int:
    if whole_number(text, 0, SEED_MAX - 1) is None:
        raise argparse.ArgumentTypeError(f"invalid seed {text!r}: expected a non-negative integer")
    return int(text)


def _count(text: str) -> int:
    if whole_number(text, 1, sys.maxsize) is None:
        raise argparse.ArgumentTypeError(f"expected a positive integer, found {text!r}")
    return int(text)


def _seconds(text: str) -> float:
    try:
        seconds = float(text)
    except ValueError:
        seconds = -1.0
    if not 0 <= seconds < 1e9:
        raise argparse.ArgumentTypeError(f"expected seconds like 12.5, found {text!r}")
    return seconds
