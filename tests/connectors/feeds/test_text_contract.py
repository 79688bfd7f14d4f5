"""The feed contract for all text feeds."""

import asyncio

import pytest

from tests.support.connectors.feeds.contract import Check, FeedCase, every_check
from tests.support.connectors.feeds.text_sources import CASES, TOKENS

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _tokens(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, token in TOKENS.items():
        monkeypatch.setenv(name, token)


@every_check(CASES)
def test_a_text_feed_meets_the_feed_contract(case: FeedCase, check: Check) -> None:
    asyncio.run(check(case))  # type: ignore[arg-type]
