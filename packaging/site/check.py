"""Checks the website in build/site as a reader gets it: `make site` runs this last.

Every link, picture, script and style sheet must lead to a file of the site, and every anchor must exist. This includes the
pages of rustdoc, which the generator only copies. Then a headless Chromium uses the search. Addresses of other sites are not
tried.
"""

from __future__ import annotations

import functools
import html.parser
import http.server
import pathlib
import re
import sys
import threading
import urllib.parse
from collections.abc import Iterator

ROOT = pathlib.Path(__file__).resolve().parents[2]
SITE = ROOT / "build" / "site"

sys.path.append(str(ROOT / "python" / "tests"))
import browser  # noqa: E402

# What a reader types, and a page that must be among the results.
SEARCHES = {
    "headless service": "docs/INSTALLING.html",
    "bruit_node_start": "reference/c/nodes-and-events.html",
    "kept_message": "reference/cpp.html",
    "ForkedError": "reference/python/errors.html",
    "MetaValue": "reference/rust/index.html",
}

# The dialogue of the search is in a shadow tree.
IN_SEARCH = "[...document.querySelectorAll('*')].some(one => one.shadowRoot?.querySelector({!r}))"
FIELD = "document.activeElement.shadowRoot?.activeElement"


class Page(html.parser.HTMLParser):
    """The anchors of a page, and the addresses that it refers to."""

    def __init__(self, path: pathlib.Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.links: set[str] = set()
        self.feed(path.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.anchors.add(urllib.parse.unquote(value))
            elif value and name in ("href", "src"):
                self.links.add(value)


def broken_links(pages: dict[pathlib.Path, Page]) -> Iterator[str]:
    for path, page in pages.items():
        for link in sorted(page.links):
            url = urllib.parse.urlsplit(link)
            # rustdoc asks for a script with the implementations of each trait, and writes it only for some.
            if url.scheme or url.netloc or "/trait.impl/" in link:
                continue
            folder = SITE if url.path.startswith("/") else path.parent
            target = (folder / urllib.parse.unquote(url.path).lstrip("/")).resolve() if url.path else path
            target = target / "index.html" if target.is_dir() else target
            # rustdoc marks the lines 3 to 7 of a source file with #3-7.
            anchor = re.sub(r"^(\d+)-\d+$", r"\1", urllib.parse.unquote(url.fragment))
            if not target.exists() or (anchor and target in pages and anchor not in pages[target].anchors):
                yield f"{path.relative_to(SITE)}: {link}"


class QuietHandler(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *_: object) -> None:
        pass


def try_the_search() -> None:
    """Raises AssertionError if a search does not find its page."""
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(QuietHandler, directory=str(SITE))) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        with browser.Browser(f"http://127.0.0.1:{server.server_port}/index.html") as tab:
            tab.until(IN_SEARCH.format("input"))
            # The button does nothing until the index is loaded.
            tab.until(f"Boolean({FIELD}) || document.querySelector('.md-search button').click()")
            for words, page in SEARCHES.items():
                tab.eval(f"{FIELD}.select()")
                tab.call("Input.insertText", text=words)
                tab.until(IN_SEARCH.format(f'a[href*="{page}?h={words.split()[0]}"]'))
            assert not tab.problems, tab.problems
        server.shutdown()


def main() -> None:
    pages = {path: Page(path) for path in sorted(SITE.rglob("*.html"))}
    if broken := list(broken_links(pages)):
        sys.exit("\n".join([*broken, f"{len(broken)} links lead nowhere"]))
    print(f"{len(pages)} pages, and no link among them is broken")
    if browser.CHROMIUM:
        try_the_search()
        print(f"{len(SEARCHES)} searches find their pages")
    else:
        print("note: there is no Chromium (apt-get install chromium): the search is not tried")


if __name__ == "__main__":
    main()
