"""The docs build as a site with working links and a search index."""

import json
import re
import subprocess
from pathlib import Path

from support import CLIENTS, ROOT, run

# Released migrations are checksummed, so their comments keep these names of former pages.
FORMER_PAGES = {
    f"docs/{name}.md"
    for name in ("cli", "gaps", "operations", "prepared", "reconcile", "retention", "sql")
}


def test_docs_build_as_a_searchable_site(tmp_path):
    mkdocs = CLIENTS / "conformance/.venv/bin/mkdocs"
    run(mkdocs, "build", "--strict", "--site-dir", tmp_path, cwd=ROOT)
    pages = json.loads((tmp_path / "search/search_index.json").read_text())["docs"]
    assert [page["location"] for page in pages if "```" in page["text"]] == []
    for term in ("throughput", "dead letter", "PgBouncer", "Debezium"):
        assert any(term in page["text"] for page in pages), term


def test_index_lists_every_page():
    docs = ROOT / "docs"
    index = (docs / "README.md").read_text()
    # A pointer to a moved page has no heading.
    pages = [page.relative_to(docs) for page in docs.glob("*/*.md") if anchors(page)]
    assert pages
    assert [page for page in pages if f"]({page})" not in index] == []


def test_every_page_and_anchor_that_a_file_names_exists() -> None:
    # The site's build checks docs/, and a recorded release names the pages of its own time.
    pattern = r"docs/[a-z0-9_/-]*(README)?\.md(#[a-z0-9_-]+)?"
    named = grep(pattern, ":!docs", ":!tests/releases/*/*")
    assert [
        (file, link)
        for file, link in named
        if not exists(ROOT, link) and not (file.endswith(".sql") and link in FORMER_PAGES)
    ] == []


def test_links_outside_the_site_lead_to_a_file_or_a_heading() -> None:
    links = grep(r"\]\([A-Za-z0-9_./#-]+\)", "*.md", ":!docs")
    targets = [(file, re.sub("^#", f"{Path(file).name}#", link[2:-1])) for file, link in links]
    assert [(file, link) for file, link in targets if not exists((ROOT / file).parent, link)] == []


def grep(pattern: str, *paths: str) -> list[list[str]]:
    """Returns the file and the text of each match in the repository. Fails if there is none."""
    command = ["git", "grep", "--untracked", "--no-line-number", "-IoE", pattern, "--", *paths]
    found = subprocess.check_output(command, cwd=ROOT, text=True)
    return [line.split(":", 1) for line in found.splitlines()]


def exists(directory: Path, link: str) -> bool:
    name, _, anchor = link.partition("#")
    return (directory / name).exists() and (not anchor or anchor in anchors(directory / name))


def anchors(page: Path) -> set[str]:
    prose = re.sub(r"^```.*?^```", "", page.read_text(), flags=re.M | re.S)
    headings = re.findall(r"^#+ (.*)", prose, re.M)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}
