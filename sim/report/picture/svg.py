"""Helpers that generate SVG elements and estimate the width of text.

Text is escaped, and numbers are rounded so that the output is readable and identical on every machine. Labels are laid
out without a browser, using the glyph widths of Helvetica, which Arial, Liberation Sans and Arimo share. The drawings
request these fonts in that order.

Source: Adobe's font metrics (Helvetica.afm), in thousandths of the font size.
"""

import re
from xml.sax.saxutils import escape, quoteattr

from core.wording.lists import first_items

TITLE_LINES_MAX = 8
"""Maximum lines of a tooltip."""
TITLE_LINE_SIZE_MAX = 140

NOT_XML = re.compile("[^\t\n\r\x20-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")
"""Characters that are illegal in XML, but can occur in the names in a scenario file."""

Value = str | float | int


def escaped(content: str) -> str:
    """Escape text for use as the content of an element."""
    return escape(NOT_XML.sub("\ufffd", content))


def number(value: float) -> str:
    """Format a coordinate with at most one decimal place."""
    text = f"{value:.1f}"
    return text[:-2] if text.endswith(".0") else text


def tag(name: str, content: str = "", /, **attributes: Value) -> str:
    """Return an element. Underscores in attribute names become hyphens, and `class_` becomes `class`."""
    parts = [name]
    for key, value in attributes.items():
        text = value if isinstance(value, str) else number(value)
        parts.append(f"{key.rstrip('_').replace('_', '-')}={quoteattr(text)}")
    head = " ".join(parts)
    return f"<{head}>{content}</{name}>" if content else f"<{head}/>"


def text(content: str, **attributes: Value) -> str:
    """Return a line of text."""
    return tag("text", escaped(content), **attributes)


def titled(content: str, *lines: str, **attributes: Value) -> str:
    """Return a group with a tooltip."""
    shown = [line if len(line) <= TITLE_LINE_SIZE_MAX else line[: TITLE_LINE_SIZE_MAX - 1] + "…" for line in lines]
    if len(shown) > TITLE_LINES_MAX:
        shown = first_items(shown, TITLE_LINES_MAX - 1, "… and {} more")
    return tag("g", tag("title", escaped("\n".join(shown))) + content, **attributes)


def line(x1: float, y1: float, x2: float, y2: float, **attributes: Value) -> str:
    """Return a straight line."""
    return tag("path", d=f"M{number(x1)} {number(y1)}L{number(x2)} {number(y2)}", **attributes)


def box(left: float, top: float, width: float, height: float, **attributes: Value) -> str:
    """Return a rectangle."""
    return tag("rect", x=left, y=top, width=width, height=height, **attributes)


def disc(x: float, y: float, radius: float, **attributes: Value) -> str:
    """Return a filled circle."""
    return tag("circle", cx=x, cy=y, r=radius, **attributes)


def cross(x: float, y: float, size: float, **attributes: Value) -> str:
    """Return a diagonal cross."""
    a, b, c, d = (number(value) for value in (x - size, x + size, y - size, y + size))
    return tag("path", d=f"M{a} {c}L{b} {d}M{a} {d}L{b} {c}", **attributes)


FAMILY = "'Helvetica Neue', Helvetica, Arial, 'Liberation Sans', Arimo, sans-serif"
BOLD = 1.07
"""The maximum factor by which bold text is wider."""
SAFETY = 1.03
"""A margin for browser rounding and for slightly different fonts."""
ROUNDING = 0.01
"""Tolerance for floating-point error in sums of widths."""
OTHER = 1000
"""Characters without an entry are assumed to be 1 em wide, which is an upper bound for those in use."""

_WIDTHS = {
    222: "ijl",
    191: "'",
    260: "|",
    278: " !,./:;I[\\]ft",
    333: "()-`r",
    334: "{}",
    355: '"',
    389: "*",
    469: "^",
    500: "Jckvsxyz",
    556: "#$0123456789?L_abdeghnopqu–",
    584: "+<=>~×−±",
    611: "FTZ",
    667: "&ABEKPSVXY",
    722: "CDHNRUw",
    778: "GOQ",
    833: "Mm",
    889: "%",
    944: "W",
    1015: "@",
}
WIDTHS = {letter: width for width, letters in _WIDTHS.items() for letter in letters}


def text_width(text: str, size: float, *, is_bold: bool = False) -> float:
    """Return the width of a text, in the same unit as `size`."""
    thousandths = sum(WIDTHS.get(letter, OTHER) for letter in text)
    return thousandths * size / 1000 * SAFETY * (BOLD if is_bold else 1)


def fitted(text: str, size: float, width: float) -> str:
    """Truncate a text with an ellipsis so that it fits within `width`."""
    if text_width(text, size) <= width + ROUNDING:
        return text
    kept = text
    while kept and text_width(kept + "…", size) > width + ROUNDING:
        kept = kept[:-1]
    return kept.rstrip() + "…"


def wrapped(text: str, size: float, width: float) -> tuple[str, ...]:
    """Wrap a text at spaces into lines that fit within `width`."""
    lines: list[str] = []
    line = ""
    for word in text.split():
        longer = f"{line} {word}" if line else word
        if line and text_width(longer, size) > width:
            lines.append(line)
            longer = word
        line = longer
    return (*lines, line) if line else tuple(lines)
