"""A host that answers each bar once is no flood, however many bars come."""

import pytest
from msgspec.structs import replace

from quorum.schemas.base import NS_PER_MS
from quorum.schemas.codec import encode
from quorum.schemas.events.operations import RecordRefused
from quorum.schemas.events.targets import TargetsStated
from quorum.schemas.topics import TOPIC_OF
from quorum.streams.transports.raw_records import RawRecord
from quorum.streams.workers.sequencer.intake import TARGETS_AT_ONCE, Intake
from tests.support.agents.builders import at, bar, make_book


@pytest.mark.parametrize(("answers_per_bar", "refused"), [(1, 0), (2, 101)])
def test_each_bar_allows_one_answer(answers_per_bar: int, refused: int) -> None:
    book = make_book()
    now = at(1)
    answer = TargetsStated(id="", key=book.name, occurred_at=now, observed_at=now, saw=1, targets=())
    events = [bar(1, 100.0), *[answer] * answers_per_bar] * (TARGETS_AT_ONCE + 100)
    intake = Intake([book])
    found = 0
    for n, event in enumerate(events):
        record = RawRecord(TOPIC_OF[type(event)], 0, n, now // NS_PER_MS, encode(replace(event, id=str(n))))
        found += isinstance(intake.accept(record, now), RecordRefused)
    assert found == refused
