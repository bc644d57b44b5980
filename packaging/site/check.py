"""Checks the built website in build/site. `make site` runs this last.

Every link, image, script, style sheet and anchor must exist, including those in rustdoc's pages. External links are not followed.
A headless Chromium then runs searches, and checks which page each ranks first.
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

# Search terms, and the page that must rank first.
FIRST_RESULTS = {
    "CRDT": "docs/guides/crdts.html",
    "fencing token": "docs/guides/locks.html",
    "leader election": "docs/guides/locks.html",
    "TTL": "docs/guides/crdts.html",
    "fsync": "docs/guides/event-log.html",
    "retention": "docs/guides/event-log.html",
    "split brain": "docs/guides/consistency.html",
    "rate limit": "docs/guides/rate-limits.html",
}
# API names, and a page that must be among the results.
API_RESULTS = {
    "bruit_node_start": "reference/c/node-lifecycle.html",
    "kept_message": "reference/cpp.html",
    "ForkedError": "reference/python/errors.html",
    "MetaValue": "reference/rust/index.html",
}

# The search dialog lives in a shadow tree.
IN_SEARCH = "[...document.querySelectorAll('*')].flatMap(one => [...one.shadowRoot?.querySelectorAll({!r}) ?? []])"
FIELD = "document.activeElement.shadowRoot?.activeElement"


class Page(html.parser.HTMLParser):
    """A page's anchors and outgoing links."""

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
            # rustdoc references an implementors script for every trait, but writes only some of them.
            if url.scheme or url.netloc or "/trait.impl/" in link:
                continue
            folder = SITE if url.path.startswith("/") else path.parent
            target = (folder / urllib.parse.unquote(url.path).lstrip("/")).resolve() if url.path else path
            target = target / "index.html" if target.is_dir() else target
            # rustdoc links to a range of source lines as #3-7.
            anchor = re.sub(r"^(\d+)-\d+$", r"\1", urllib.parse.unquote(url.fragment))
            if not target.exists() or (anchor and target in pages and anchor not in pages[target].anchors):
                yield f"{path.relative_to(SITE)}: {link}"


class QuietHandler(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *_: object) -> None:
        pass


def wrong_searches() -> Iterator[str]:
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(QuietHandler, directory=str(SITE))) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        with browser.Browser(f"http://127.0.0.1:{server.server_port}/index.html") as tab:
            tab.until(IN_SEARCH.format("input") + ".length")
            # The button does nothing until the index has loaded.
            tab.until(f"Boolean({FIELD}) || document.querySelector('.md-search button').click()")
            for term, page in {**FIRST_RESULTS, **API_RESULTS}.items():
                found = search(tab, term)
                if page not in (found[:1] if term in FIRST_RESULTS else found):
                    yield f'searching for "{term}" should find {page}, but finds {", ".join(found[:5])}'
            yield from tab.problems
        server.shutdown()


def search(tab: browser.Browser, term: str) -> list[str]:
    """The pages that the search dialog lists, best first."""
    # Otherwise the previous results stay for a moment, with links that already name the new term.
    tab.eval(f"{FIELD}.select(), document.execCommand('delete')")
    tab.until(IN_SEARCH.format('a[href*="?h="]') + ".length === 0")
    tab.call("Input.insertText", text=term)
    links = IN_SEARCH.format(f'a[href*="?h={term.split()[0]}" i]')
    paths = tab.until(f"{links}.map(link => link.pathname.slice(1)).join(' ')")
    return list(dict.fromkeys(paths.split()))


def main() -> None:
    pages = {path: Page(path) for path in sorted(SITE.rglob("*.html"))}
    problems = [f"broken link in {link}" for link in broken_links(pages)]
    if browser.CHROMIUM:
        problems += wrong_searches()
    else:
        print("note: search is not checked, because Chromium is missing (apt-get install chromium)")
    if problems:
        sys.exit("\n".join(problems))
    print(f"checked {len(pages)} pages and {len(FIRST_RESULTS) + len(API_RESULTS) if browser.CHROMIUM else 0} searches")


if __name__ == "__main__":
    main()
