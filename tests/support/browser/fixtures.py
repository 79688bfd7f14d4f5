"""Fixtures of a browser and its tabs."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page

from tests.support.browser.browsing import CHROMIUM, chromium, new_page
from tests.support.browser.firefox import FIREFOX, Firefox, running_firefox


def _require(program: str | None, name: str) -> None:
    if program is None:
        reason = f"no browser: {name} is not on the PATH"
        if os.environ.get("QUORUM_REQUIRE_BROWSER") == "1":
            pytest.fail(reason)
        pytest.skip(reason)


@pytest.fixture(scope="module")  # for no longer: `asyncio.run` fails in a thread in which Playwright is running
def browser() -> Iterator[Browser]:
    _require(CHROMIUM, "chromium")
    with chromium() as running:
        yield running


@pytest.fixture
def firefox(tmp_path: Path) -> Iterator[Firefox]:
    _require(FIREFOX, "firefox-esr")
    with running_firefox(tmp_path / "profile") as running:
        yield running


@pytest.fixture
def complaints() -> list[str]:
    """What the console may say. A test that provokes a failed request adds a part of the message."""
    return []


@pytest.fixture
def tab(browser: Browser, complaints: list[str]) -> Iterator[Page]:
    """A tab that fails its test on an exception, a console error or a request to another host."""
    page = new_page(browser)
    problems: list[tuple[str, str]] = []  # each with its place
    requests: list[str] = []
    with page.context as context:
        context.on("weberror", lambda error: problems.append((str(error.error.stack), page.url)))
        context.on("console", lambda x: problems.append((x.text, x.location["url"])) if x.type == "error" else None)
        context.on("request", lambda request: requests.append(request.url))
        yield page
    assert [(text, url) for text, url in problems if not any(part in text for part in complaints)] == []
    assert [each for each in requests if not each.startswith(("http://127.0.0.1:", "data:", "file:"))] == []
