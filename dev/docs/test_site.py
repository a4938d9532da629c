"""The site in target/site shows what GitHub shows, needs no other host, and has a working search and tabs."""

import json
import re
import subprocess
import threading
import time
import unittest
import urllib.request
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import hooks
from markdown import markdown

SITE = Path("target/site")


def structure(html: str) -> Counter[str]:
    return Counter(re.findall(r"<(h[1-6]|ul|ol|li|pre|table|tr|td|blockquote|strong|em|img)[ >]", html))


class Hooks(unittest.TestCase):
    def test_lists_and_tables_as_github_accepts_them(self) -> None:
        page = "Steps:\n1. One\n   ```sh\n   ls\n   ```\n2. Two\n   - a\n     - b\n\n| A |\n|---|\n| `x\\|y` |\n"
        html = markdown(hooks.with_wide_lists(page), extensions=["tables", "sane_lists", "pymdownx.superfences"])
        self.assertEqual(structure(hooks.GITHUB.render(page)), structure(html))
        self.assertIn("<code>x|y</code>", html)

    def test_anchors_are_githubs(self) -> None:
        headings = ["A key's TTL: 1.5 s", "kv/put!", "kv/put!!", "a - b_c"]
        self.assertEqual(["a-keys-ttl-15-s", "kvput", "kvput-1", "a---b_c"], [hooks.slugify(h, "-") for h in headings])


class Pages(unittest.TestCase):
    def test_they_have_the_structure_that_commonmark_gives_them(self) -> None:
        pages = {page: page.relative_to("docs") for page in Path("docs").rglob("*.md")}
        pages |= {Path(name): Path("repository", name) for name in ["ARCHITECTURE.md", "CONTRIBUTING.md"]}
        self.assertGreater(len(pages), 40)
        for page, address in pages.items():
            built = (SITE / str(address).replace("README", "index")).with_suffix(".html").read_text()
            with self.subTest(str(page)):
                self.assertEqual(
                    structure(hooks.GITHUB.render(page.read_text())),
                    structure(built[built.index("<article") : built.index("</article>")]),
                )

    def test_they_load_nothing_from_other_hosts(self) -> None:
        loads = re.compile(r"""(<(script|link|img|iframe)\b[^>]*\b(src|href)=|url\(|@import )["']?(https?:)?//""")
        files = [*SITE.rglob("*.html"), *SITE.rglob("*.css")]
        for page in ("java/Quorate", "spring/QuorateListener", "shedlock/QuorateLockProvider"):
            self.assertIn(SITE / f"javadoc/quorate/{page}.html", files)
        self.assertEqual([], [file for file in files if loads.search(file.read_text())])


class Browser:
    """Chromium, through the W3C WebDriver protocol."""

    def __init__(self, driver: str, site: str) -> None:
        self.url, self.site = f"{driver}/session", site
        flags = ["--headless=new", "--no-sandbox", "--disable-dev-shm-usage", "--disable-gpu", "--no-proxy-server"]
        flags += ["--window-size=1400,900", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
        session = self.call("", {"capabilities": {"alwaysMatch": {"goog:chromeOptions": {"args": flags}}}})
        self.url += "/" + session["sessionId"]

    def call(self, path: str, body: object = None, method: str | None = None) -> Any:
        request = urllib.request.Request(self.url + path, json.dumps(body).encode() if body else None, method=method)
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=300) as response:
            return json.load(response)["value"]

    def open(self, page: str) -> None:
        self.call("/url", {"url": f"{self.site}/{page}"})

    def value(self, expression: str) -> Any:
        return self.call("/execute/sync", {"script": f"return {expression}", "args": []})

    def wait_for(self, expression: str) -> None:
        deadline = time.monotonic() + 300
        while not self.value(expression):
            if time.monotonic() > deadline:
                raise AssertionError(f"Still false: {expression}")
            time.sleep(0.2)

    def element(self, selector: str) -> str:
        [found] = self.call("/element", {"using": "css selector", "value": selector}).values()
        return f"/element/{found}"


class Files(SimpleHTTPRequestHandler):
    def log_message(self, format: str, *args: object) -> None:
        """Requests are of no interest."""


@contextmanager
def chromium() -> Iterator[Browser]:
    server = ThreadingHTTPServer(("127.0.0.1", 0), partial(Files, directory=str(SITE)))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    with server, subprocess.Popen(["chromedriver", "--port=0"], stdout=subprocess.PIPE, text=True) as driver:
        try:
            assert driver.stdout
            port = next(found[1] for line in driver.stdout if (found := re.search(r"successfully on port (\d+)", line)))
            browser = Browser(f"http://127.0.0.1:{port}", f"http://127.0.0.1:{server.server_port}")
            try:
                yield browser
            finally:
                browser.call("", method="DELETE")
        finally:
            driver.terminate()
            server.shutdown()


class InChromium(unittest.TestCase):
    def test_tabs_and_search(self) -> None:
        def all_tabs_show(language: str) -> str:
            chosen = "[...document.querySelectorAll('.tabbed-set > input:checked')].map(i => i.labels[0].textContent)"
            return f"{chosen}.length > 1 && {chosen}.every(title => title === '{language}')"

        with chromium() as browser:
            browser.open("locks.html")
            browser.wait_for(all_tabs_show("Clojure") + " && !!document.querySelector('.tabbed-labels--linked')")
            browser.value("document.querySelector('.tabbed-labels label:nth-child(2)').click()")
            browser.wait_for(all_tabs_show("Java"))
            browser.open("queues.html")
            browser.wait_for(all_tabs_show("Java"))

            browser.call(browser.element(".md-search__input") + "/value", {"text": "READ_REPLICA_TTL_MS"})
            browser.wait_for("""!!document.querySelector('.md-search-result a[href*="reference/settings.html"]')""")
            loaded = browser.value("performance.getEntriesByType('resource').map(entry => entry.name)")
            self.assertEqual([], [url for url in loaded if not url.startswith(browser.site)])


if __name__ == "__main__":
    unittest.main()
