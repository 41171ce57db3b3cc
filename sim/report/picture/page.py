"""Renders a simulation's timeline (its diagram of events) as a web page without scripts or network requests."""

from xml.sax.saxutils import escape

from sim.report.picture import outage_band, svg
from sim.report.picture.drawing import GUTTER, STRIPS_MAX, WIDTH, Sheet, drawing, sheet_of, title_of
from sim.report.picture.legend import legend
from sim.report.picture.style import DRAWING, PAGE
from sim.report.result_text import result_text_of, summary
from sim.report.run_log import RunLog
from sim.report.transcript import transcript
from sim.scenario_file import dump

SIZE_MAX_BYTES = 1_900_000
"""Small enough for an email attachment. A larger page is rendered again with fewer strips."""
LINES_MAX = 1_500
"""Maximum lines of the transcript below the drawing."""
SCENARIO_SIZE_MAX = 150_000
"""Maximum characters of the embedded scenario. A longer one is omitted."""


def html_page(log: RunLog, *, from_us: int = 0, until_us: int | None = None) -> str:
    """Render a run as a page of at most `SIZE_MAX_BYTES`. Raises: TooManyHostsError."""
    strips_max = STRIPS_MAX
    page = _page(log, sheet_of(log, from_us=from_us, until_us=until_us))
    while len(page.encode()) > SIZE_MAX_BYTES and strips_max > 1:
        strips_max //= 2
        page = _page(log, sheet_of(log, from_us=from_us, until_us=until_us, strips_max=strips_max))
    return page


def _page(log: RunLog, sheet: Sheet) -> str:
    scenario, verdict = log.report.scenario, result_text_of(log)
    style = "kept" if verdict.is_kept else "broken"
    result_html = f"<strong>{escape(verdict.headline)}</strong>"
    result_html += f"<p>{_clean(verdict.sentence)}</p>" if verdict.sentence else ""
    result_html += f"<p class='soft'>Invariant: {escape(verdict.promise)}.</p>" if verdict.promise else ""
    key, key_height = legend(sheet.model, sheet.strips, GUTTER, WIDTH - 2 * GUTTER)
    figures = "\n".join(
        f"<figure>{drawing(sheet.strip(strip), strip.height, _label(sheet, index))}</figure>"
        for index, strip in enumerate(sheet.strips)
    )
    notes = "".join(f"<p>{_clean(note)}</p>" for note in sheet.notes)
    facts = f"seed {scenario.seed} · {scenario.universe} by {scenario.ring} · proof {log.report.proof}"
    first, last = sheet.strips[0].axis, sheet.strips[-1].axis
    text = transcript(log, from_us=first.begin_us, until_us=last.end_us, lines_max=LINES_MAX)
    return f"""<!DOCTYPE html>
<html lang="en">
<head>
<meta charset="utf-8"/>
<meta name="viewport" content="width=device-width, initial-scale=1"/>
<title>{_clean(title_of(log))}</title>
<style>{DRAWING}{PAGE}</style>
</head>
<body class="weave">
<main>
<header>
<h1>{_clean(title_of(log))}</h1>
<p class="lead">{_clean(summary(scenario, log.end_us // 1000))}</p>
<section class="card {style}">{result_html}</section>
</header>
<figure>{drawing(*sheet.band(), outage_band.TITLE)}</figure>
{figures}
<figure class="legend">{drawing(key, key_height, "Legend")}</figure>
<footer>{notes}
<details><summary>Transcript</summary><pre>{_clean(text)}</pre></details>
{_script(log)}
<p>{_clean(facts)}</p>
</footer>
</main>
</body>
</html>
"""


def _script(log: RunLog) -> str:
    text = dump(log.report.scenario)
    if len(text) > SCENARIO_SIZE_MAX:
        return ""
    return f"<details><summary>Scenario file that reproduces this run</summary><pre>{_clean(text)}</pre></details>"


def _label(sheet: Sheet, index: int) -> str:
    return f"Part {index + 1} of {len(sheet.strips)}: lanes of {len(sheet.model.log.names)} hosts over time"


def _clean(text: str) -> str:
    return svg.escaped(text)
