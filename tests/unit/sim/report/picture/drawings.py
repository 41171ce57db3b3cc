"""Parses the SVG of a simulation timeline, so that tests can check the positions of its elements."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from xml.etree import ElementTree

SVG = "{http://www.w3.org/2000/svg}"
PATH_NUMBER = re.compile(r"-?\d+(?:\.\d+)?")


@dataclass(frozen=True, slots=True)
class Area:
    """A rectangle in a drawing."""

    left: float
    """Its left edge."""
    top: float
    """Its upper edge."""
    right: float
    """Its right edge."""
    bottom: float
    """Its lower edge."""

    def overlaps(self, other: Area) -> bool:
        """Return whether two rectangles overlap."""
        return (
            self.left < other.right and other.left < self.right and self.top < other.bottom and other.top < self.bottom
        )


def root(text: str) -> ElementTree.Element:
    """Parse an HTML page or an SVG file. Raises: ElementTree.ParseError if it is not well-formed."""
    return ElementTree.fromstring(text.partition("<!DOCTYPE html>")[2] or text)


def strips(page: ElementTree.Element) -> list[ElementTree.Element]:
    """Return the timeline rows of a page, in order, without the legend."""
    return [svg for svg in page.iter(f"{SVG}svg") if svg.find(f".//{SVG}text[@class='name']") is not None]


def with_class(element: ElementTree.Element, name: str, style: str) -> Iterator[ElementTree.Element]:
    """Yield the elements that have the given tag name and CSS class."""
    for child in element.iter(f"{SVG}{name}"):
        if style in child.get("class", "").split():
            yield child


def area(rect: ElementTree.Element) -> Area:
    """Return the bounds of a `rect` element."""
    x, y, width, height = (float(rect.get(name, "")) for name in ("x", "y", "width", "height"))
    return Area(x, y, x + width, y + height)


def captions(element: ElementTree.Element) -> list[Area]:
    """Return the bounds of all captions."""
    return [area(rect) for rect in with_class(element, "rect", "flag")]


def leader_lines(element: ElementTree.Element) -> list[Area]:
    """Return the bounds of the captions' leader lines."""
    bounds = []
    for path in with_class(element, "path", "pole"):
        x1, y1, x2, y2 = map(float, PATH_NUMBER.findall(path.get("d", "")))
        bounds.append(Area(min(x1, x2), min(y1, y2), max(x1, x2), max(y1, y2)))
    return bounds


def titles(element: ElementTree.Element) -> list[str]:
    """Return the text of all tooltips."""
    return [title.text or "" for title in element.iter(f"{SVG}title")]
