"""Checks the web UI's static files: no inline code, no third-party content, and no missing files."""

import re
from html.parser import HTMLParser
from pathlib import PurePosixPath

import pytest

from adapters.agent.web_ui.routes import INDEX, files

FILES = files()
SCRIPTS = [path for path in FILES if path.endswith(".mjs")]
SVG = "http://www.w3.org/2000/svg"
"""An XML namespace identifier, which is never fetched."""


class PageParser(HTMLParser):
    def __init__(self) -> None:
        super().__init__()
        self.elements: list[tuple[str, dict[str, str | None]]] = []
        self.ids: list[str] = []
        self.inline = ""
        self._tag = ""

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.elements.append((tag, dict(attrs)))
        self.ids += [value for name, value in attrs if name == "id" and value]
        self._tag = tag

    def handle_data(self, data: str) -> None:
        if self._tag in ("script", "style"):
            self.inline += data.strip()

    def handle_endtag(self, tag: str) -> None:
        self._tag = ""


@pytest.fixture(scope="module")
def page() -> PageParser:
    parser = PageParser()
    parser.feed(FILES[INDEX].body.decode())
    return parser


def test_index_has_no_inline_scripts_styles_or_event_handlers(page: PageParser) -> None:
    assert page.inline == ""
    for tag, attributes in page.elements:
        assert not [name for name in attributes if name == "style" or name.startswith("on")], tag


def test_all_referenced_assets_are_served_locally(page: PageParser) -> None:
    loaded = [
        attributes.get("src") or attributes.get("href")
        for tag, attributes in page.elements
        if tag in ("script", "link", "img")
    ]
    assert len(loaded) >= 3
    for path in loaded:
        assert path is not None
        assert path.removeprefix("/page/") in FILES, path
    assert "url(" not in FILES["style.css"].body.decode()


def test_every_javascript_import_resolves_to_an_export() -> None:
    for path in [name for name in FILES if name.endswith(".mjs")]:
        text = FILES[path].body.decode()
        for names, target in re.findall(r'^import \{([^}]*)\} from [\'"]([^\'"]+)[\'"]', text, re.MULTILINE):
            module = str(PurePosixPath(path).parent / target.removeprefix("./"))
            assert module in FILES, f"{path} imports {target}"
            body = FILES[module].body.decode()
            for name in re.findall(r"\w+", names):
                exported = rf"export (async )?(function|class|const) {name}\b|export \{{[^}}]*\b{name}\b"
                assert re.search(exported, body), f"{path} imports {name} from {target}"


def test_scripts_use_no_html_injection_sinks_or_external_urls() -> None:
    for path in SCRIPTS:
        text = FILES[path].body.decode().replace(SVG, "")
        assert not re.search(r"innerHTML|outerHTML|insertAdjacentHTML|document\.write|\beval\b|new Function", text), (
            path
        )
        assert "http://" not in text, path
        assert "https://" not in text, path


def test_element_ids_used_by_scripts_exist_and_are_unique(page: PageParser) -> None:
    assert len(page.ids) == len(set(page.ids))
    for path in SCRIPTS:
        for name in re.findall(r'byId\("([a-z-]+)"\)', FILES[path].body.decode()):
            assert name in page.ids, f"{path}: {name}"
