"""Lets MkDocs build pages that were written to be read on GitHub."""

import posixpath
import re
import subprocess
from collections import Counter
from collections.abc import Callable
from functools import cache
from pathlib import Path

from markdown_it import MarkdownIt
from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

ROOT = Path(__file__).resolve().parents[2]
GITHUB = MarkdownIt("commonmark").enable("table")
IMAGES = (".png", ".svg")
CODE = re.compile(r"`[^`]*`")
# Code is matched too, so that what looks like a link inside it is left alone.
LINK = re.compile(r"(?ms)^ *```.*?^ *```|`[^`\n]*`|\]\((?!\w+:|#)(?P<path>[^)#\s]+)")
PAIR = re.compile(r"(?m)^( *)(```clojure\n(?:(?! *```).*\n)*\1```\n)\n\1(```java\n(?:(?! *```).*\n)*\1```$)")

# By address in the site, the repository's path of each Markdown file.
sources: dict[str, str] = {}
anchors: Counter[str] = Counter()


def slugify(heading: str, _separator: str) -> str:
    """GitHub's anchor for the next heading of the page."""
    anchor = re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")
    anchors[anchor] += 1
    return anchor if anchors[anchor] == 1 else f"{anchor}-{anchors[anchor] - 1}"


def with_links(markdown: str, source: str, change: Callable[[str], str]) -> str:
    """Replaces each relative link of the file `source` by `change(the target's path in the repository)`."""

    def replace(match: re.Match[str]) -> str:
        if not match["path"]:
            return match[0]
        target = posixpath.normpath(posixpath.join(posixpath.dirname(source), match["path"]))
        if target.startswith("..") or not (ROOT / target).exists():
            return match[0]  # MkDocs reports it.
        return "](" + change(f"{target}/README.md" if (ROOT / target / "README.md").exists() else target)

    return LINK.sub(replace, markdown)


def address(path: str) -> str:
    """Where the site has the repository's file or directory."""
    if path.startswith("docs/"):
        return path.removeprefix("docs/")
    # MkDocs leaves out names that start with a dot.
    visible = re.sub(r"(^|/)\.", r"\1dot-", path)
    return f"repository/{visible}" if path.endswith((".md", *IMAGES)) else f"repository/{visible}.md"


@cache
def tracked() -> list[str]:
    return subprocess.run(["git", "ls-files"], cwd=ROOT, check=True, capture_output=True, text=True).stdout.splitlines()


def shown(path: str) -> str:
    """A page for a directory, or for a file that is not Markdown."""
    head = f"---\nsearch: {{exclude: true}}\n---\n# `{path}`\n\n"
    if (ROOT / path).is_dir():
        names = {file.removeprefix(f"{path}/").split("/")[0] for file in tracked() if file.startswith(f"{path}/")}
        return head + "".join(f"- [{name}]({posixpath.basename(path)}/{name})\n" for name in sorted(names))
    return f"{head}````{Path(path).suffix[1:] or 'text'}\n{(ROOT / path).read_text().rstrip()}\n````\n"


def with_wide_lists(markdown: str) -> str:
    """Python-Markdown needs four spaces for each level of a list, and a blank line before a list or block."""
    original = markdown.split("\n")
    lines, depth = list(original), 0
    for token in GITHUB.parse(markdown):
        if token.type == "list_item_close":
            depth -= 1
        if not token.map:
            continue
        first, end = token.map
        if token.type == "list_item_open":
            marker = re.match(r" *(\S+ *)", original[first])
            assert marker
            spaced = first > 0 and "```" in original[first - 1]
            lines[first] = "\n" * spaced + "    " * depth + original[first].lstrip()
            depth += 1
            for n in range(first + 1, end):
                lines[n] = "    " * depth + re.sub(f"^ {{0,{marker.end()}}}", "", original[n])
        elif token.type.endswith("_list_open") and not depth and first > 0:
            lines[first - 1] += "\n"
        elif token.type == "table_open":
            # GitHub needs the backslash even inside code.
            for n in range(first, end):
                lines[n] = CODE.sub(lambda code: code[0].replace("\\|", "|"), lines[n])
    return "\n".join(lines)


def with_tabs(markdown: str) -> str:
    """Turns a Clojure block that a Java block follows into a pair of tabs."""

    def tab(indent: str, title: str, block: str) -> str:
        return f'{indent}=== "{title}"\n\n' + "".join(f"    {line}\n" for line in (indent + block).splitlines())

    return PAIR.sub(lambda pair: tab(pair[1], "Clojure", pair[2]) + "\n" + tab(pair[1], "Java", pair[3]), markdown)


def on_config(config: MkDocsConfig) -> None:
    config.mdx_configs["toc"]["slugify"] = slugify


def on_files(files: Files, config: MkDocsConfig) -> None:
    """Adds the Javadoc, and every file outside docs that a page links to, directly or not."""
    javadoc = ROOT / "target/site-javadoc"
    for file in filter(Path.is_file, javadoc.rglob("*")):
        if file.suffix != ".md":
            files.append(File.generated(config, f"javadoc/{file.relative_to(javadoc)}", abs_src_path=str(file)))
    files.append(File.generated(config, "site.css", abs_src_path=str(ROOT / "dev/docs/site.css")))

    def add(path: str) -> str:
        uri = address(path)
        if uri in files.src_uris:
            return uri
        if path.endswith(IMAGES):
            files.append(File.generated(config, uri, abs_src_path=str(ROOT / path)))
        else:
            text = (ROOT / path).read_text() if path.endswith(".md") else shown(path)
            files.append(File.generated(config, uri, content=text))
            if path.endswith(".md") or (ROOT / path).is_dir():
                sources[uri] = path
                with_links(text, path, add)
        return uri

    for page in list(files.documentation_pages()):
        sources[page.src_uri] = f"docs/{page.src_uri}"
        with_links(page.content_string, sources[page.src_uri], add)
    for path in re.findall(r"'repository/([^']+)'", str(config.nav)):
        add(path)


def on_page_markdown(markdown: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    anchors.clear()
    uri = page.file.src_uri
    if uri not in sources:
        return markdown
    if uri.startswith(("repository/", "reference/routes", "reference/clojure")):
        # Their many short headings would otherwise outrank the guides.
        page.meta.setdefault("search", {"boost": 0.3})
    here = posixpath.dirname(uri) or "."
    linked = with_links(markdown, sources[uri], lambda path: posixpath.relpath(address(path), here))
    return with_tabs(with_wide_lists(linked))
