"""Renders a simulation run's timeline (each host's events over time) as text, HTML or SVG, for the CLI and notebooks.

    show(scenario)                              # display it in a notebook
    print(show(scenario, from_s=10))            # print it as text, starting at ten seconds
    show(17).save(Path("run.html"))             # save the run of a seed as a self-contained page

The output is deterministic, byte for byte.
"""

from html import escape
from pathlib import Path

from core.replica import Replica
from sim.generate import draw
from sim.report.picture.drawing import svg_file
from sim.report.picture.page import html_page
from sim.report.recorder import record_run
from sim.report.run_log import RunLog
from sim.report.transcript import transcript
from sim.run import MakeReplica, Report, issue_warnings
from sim.scenario import Scenario

FRAME_HEIGHT = 700
"""Height of the frame in a notebook, in pixels."""


class Picture:
    """The timeline of one run."""

    def __init__(self, log: RunLog, *, from_us: int = 0, until_us: int | None = None) -> None:
        self.story = log
        self._from_us, self._until_us = from_us, until_us

    @property
    def text(self) -> str:
        """Return the timeline as text, with one line per event and one column per host."""
        return transcript(self.story, from_us=self._from_us, until_us=self._until_us)

    @property
    def html(self) -> str:
        """Return a self-contained web page. Raises: TooManyHostsError."""
        return html_page(self.story, from_us=self._from_us, until_us=self._until_us)

    @property
    def svg(self) -> str:
        """Return an SVG image. Raises: TooManyHostsError."""
        return svg_file(self.story, from_us=self._from_us, until_us=self._until_us)

    def save(self, path: Path) -> None:
        """Save the timeline in the format of the file's extension. Raises: OSError, TooManyHostsError, ValueError."""
        kinds = {".html": "html", ".svg": "svg", ".txt": "text"}
        if path.suffix not in kinds:
            raise ValueError(f"{path}: the file name of a timeline must end in one of {', '.join(kinds)}")
        path.write_text(getattr(self, kinds[path.suffix]), encoding="utf-8")

    def __str__(self) -> str:
        return self.text

    def _repr_html_(self) -> str:
        """Return the HTML that notebooks display. The iframe isolates the page's styles from the notebook's."""
        page = escape(self.html, quote=True)
        return f'<iframe srcdoc="{page}" width="100%" height="{FRAME_HEIGHT}" frameborder="0"></iframe>'


def show(
    source: Scenario | Report | int,
    *,
    profile: str = "all",
    from_s: float = 0.0,
    until_s: float | None = None,
    make: MakeReplica = Replica,
) -> Picture:
    """Run a scenario, a report's scenario or a seed, and return its timeline between two times.

    The scenario runs again, so an injected bug must still be in place.
    """
    if isinstance(source, int):
        log = record_run(draw(source, profile), make, profile=profile)
    else:
        log = record_run(source.scenario if isinstance(source, Report) else source, make)
    issue_warnings(log.report)
    until_us = None if until_s is None else round(until_s * 1_000_000)
    return Picture(log, from_us=round(from_s * 1_000_000), until_us=until_us)
