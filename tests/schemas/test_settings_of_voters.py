"""A voter's setting acts for every kind of voter that accepts it. Both come from the schema."""

from functools import cache
from typing import get_args, get_type_hints

import pytest

from quorum.schemas.book import idle
from quorum.schemas.book.voters import HOSTED, ModelSettings
from quorum.schemas.errors import BookError
from tests.support.settings.harness import book_with
from tests.support.settings.models import ASKS, CASES, KINDS, of_kind, sent

OF_REQUESTS = [setting for setting, case in CASES.items() if case.observe is sent]
READ_IN_PROCESS = {
    ("local", "models.*.temperature"),
    ("local", "models.*.max_reply_tokens"),
    ("agent", "models.*.tools"),
}
"""What voters without a server read of these. Their own tests show that."""


@cache
def usual_request(kind):
    return sent(book_with(ASKS, of_kind(kind)))


def is_ignored(kind, setting):
    """Return whether a voter of this kind accepts a setting without a word, and no request changes."""
    try:
        book = book_with(ASKS, of_kind(kind), {setting.replace("*", "m"): CASES[setting].value})
    except BookError:
        return False
    if setting.replace("*", "m") in book.origins.unused:
        return False
    if kind not in HOSTED:
        return (kind, setting) not in READ_IN_PROCESS
    return sent(book) == usual_request(kind)


def test_every_kind_is_tried():
    assert set(KINDS) == set(get_args(get_type_hints(ModelSettings)["kind"]))


@pytest.mark.parametrize("kind", KINDS)
def test_a_setting_changes_the_request_of_each_kind_that_accepts_it(kind):
    assert [setting for setting in OF_REQUESTS if is_ignored(kind, setting)] == []


def test_a_setting_that_one_provider_ignores_is_found(monkeypatch):
    monkeypatch.setattr(idle, "NEEDS", [need for need in idle.NEEDS if need.settings != "models.*.region"])

    assert is_ignored("openai", "models.*.region")
