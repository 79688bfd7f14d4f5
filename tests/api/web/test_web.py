"""The files of the web UI. What they do in a browser is tested in tests/browser."""

from hashlib import sha256

import httpx2
import pytest

from quorum.api.web import PREFIX
from quorum.reports.web import FOLDER


def test_the_chart_library_is_as_published() -> None:
    folder = FOLDER / "vendor/lightweight-charts"
    lines = [f"{sha256((folder / name).read_bytes()).hexdigest()}  {name}" for name in ("charts.js", "LICENSE")]
    assert (folder / "SHA256SUMS.txt").read_text("utf-8").splitlines() == lines


def test_scripts_are_cached_but_the_page_that_names_their_version_is_not(client: httpx2.Client) -> None:
    page = client.get("/")
    assert (page.headers["cache-control"], f'"{PREFIX}main.js"' in page.text) == ("no-store", True)
    assert "immutable" in client.get(f"{PREFIX}main.js").headers["cache-control"]


@pytest.mark.parametrize("name", ["__init__.py", "index.html", "lib", "..%2Fsecurity%2Flogin.js", "%2Fetc%2Fpasswd"])
def test_no_other_file_is_served(client: httpx2.Client, name: str) -> None:
    assert client.get(PREFIX + name).status_code == 404
