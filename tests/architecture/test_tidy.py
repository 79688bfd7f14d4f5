"""The source stays portable: it names no registry URLs and no local paths."""

import re

import pytest

from tests.support.architecture.tree import ROOT, tracked_files

REGISTRY = re.compile(
    r"https?://[^\s\"]*(?:/simple\b|/packages/[0-9a-f]{2}/|/-/[^\s\"]*[.]tgz|maven2/|/debian/pool)"
    r"|\bpypi[.]org|\bpythonhosted[.]org|\bregistry[.]npmjs|^\s*--(?:extra-)?index-url|^\s*--find-links",
    re.MULTILINE,
)
WORKPLACE = re.compile(r"(?<![\w.~-])/(?:work|root)/")
HINTS = ("http", "pypi", "pythonhosted", "npmjs", "index-url", "find-links", "work/", "root/")
"""Every match of these two patterns contains one of them. The patterns are too slow for all files."""


def address_violations(name: str, text: str) -> list[str]:
    return [
        f"{name}:{text.count(chr(10), 0, match.start()) + 1}: names {match.group().strip()}"
        for pattern in (REGISTRY, WORKPLACE)
        if any(hint in text for hint in HINTS)
        for match in pattern.finditer(text)
    ]


@pytest.mark.slow
def test_no_tracked_file_contains_a_registry_url_or_a_local_path() -> None:
    found: list[str] = []
    for path in tracked_files():
        content = path.read_bytes()
        if b"\0" not in content:
            name = str(path.relative_to(ROOT))
            found += address_violations(name, content.decode("utf-8", errors="replace"))
    assert found == []


@pytest.mark.parametrize(
    "text",
    [
        "see https://" + "host.example/simple/numpy",
        "url: https://" + "host.example/packages/0a/x.whl",
        "from py" + "pi.org",
        "--index-" + "url somewhere",
        "data = '/" + "work/shared'",
        "`/" + "root/.cache`",
    ],
)
def test_detects_registry_urls_and_local_paths(text: str) -> None:
    assert len(address_violations("planted.md", f"first line\n{text}\n")) == 1
    assert address_violations("planted.md", f"first line\n{text}\n")[0].startswith("planted.md:2: ")


@pytest.mark.parametrize("text", ["../shared/data", "https://example.com/simplest", "net/work/flow", "a/root/b"])
def test_allows_other_urls_and_paths(text: str) -> None:
    assert address_violations("planted.md", text) == []
