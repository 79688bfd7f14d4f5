"""A place that the operator has stated is never outranked by one that is only remembered."""

import os
from itertools import product
from pathlib import Path
from unittest.mock import Mock, patch

import pytest

from quorum.cli import log_search
from quorum.files.user_folders import BOOK_LOG, add_books_folder_to_user_index
from quorum.runtime.namesakes import Activity
from quorum.schemas.errors import QuorumError
from quorum.streams.hosting.book_conflicts import remember_kafka
from tests.support.agents.builders import make_book

BOOK = make_book()
STAGING = {"QUORUM_KAFKA_BOOTSTRAP": "a:1", "QUORUM_KAFKA_NAMESPACE": "staging."}


def start_in(place: str) -> str:
    """Leave what the start of the book leaves, from a shell with its own folder. Return the address of its log."""
    folder = Path(place.replace("/", "-").replace(":", "-")).absolute()
    with patch.dict(os.environ, QUORUM_PAPER_DIR=str(folder)):
        if log_search.is_cluster(place):
            remember_kafka(Mock(address=place), [BOOK])
            return place
        (folder / BOOK.name).mkdir(parents=True)
        (folder / BOOK.name / BOOK_LOG).touch()
        add_books_folder_to_user_index()
    return str(folder / BOOK.name)


@pytest.mark.parametrize(
    ("variables", "stated", "remembered"),
    [
        (STAGING, "kafka:a:1/staging.", "kafka:a:1/production."),
        (STAGING, "kafka:a:1/staging.", "kafka:a:1"),
        (STAGING, "kafka:a:1/staging.", "kafka:b:1/staging."),
        (STAGING, "kafka:a:1/staging.", "theirs"),
        ({"QUORUM_KAFKA_BOOTSTRAP": "a:1"}, "kafka:a:1", "kafka:a:1/staging."),
        ({"QUORUM_KAFKA_NAMESPACE": "staging."}, "kafka:a:1/staging.", "kafka:a:1/production."),
        ({"QUORUM_PAPER_DIR": "mine"}, "mine", "theirs"),
        ({"QUORUM_PAPER_DIR": "mine"}, "mine", "kafka:a:1"),
    ],
)
def test_a_command_goes_to_the_stated_place_or_nowhere(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, variables: dict[str, str], stated: str, remembered: str
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("QUORUM_PAPER_DIR")
    stated, remembered = start_in(stated), start_in(remembered)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)

    activities = {}

    def activity_at(place: str | Path) -> Activity:
        return activities.get(log_search.open_log(str(place)).address, Activity.ABSENT)

    monkeypatch.setattr(log_search, "_activities_on", lambda address, _: [activity_at(address)])
    monkeypatch.setattr("quorum.streams.transports.embedded.activity.activity_in_folder", activity_at)
    for here, there in product(list(Activity)[1:], Activity):
        activities = {stated: here, remembered: there}
        if here >= there:
            assert log_search.log_of(BOOK.name).address == stated
        else:
            with pytest.raises(QuorumError) as refusal:
                log_search.log_of(BOOK.name)
            assert (refusal.value.code, refusal.value.facts["elsewhere"]) == ("book_elsewhere", [remembered])
