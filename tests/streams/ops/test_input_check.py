"""An audit fails if an input is on its topic but not in the journal, unless there is a reason for that."""

from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.connectors.store.protocol import FolderStore
from quorum.lake.format.kafka_record import packed
from quorum.replay.audit.extent import MAX_LAG_MIN
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.codec import encode
from quorum.schemas.errors import RefusedError
from quorum.schemas.events.control import BookPaused, KillSwitchPulled
from quorum.schemas.events.execution import OrderAccepted, OrderFilled
from quorum.schemas.events.targets import TargetsStated
from quorum.schemas.events.verdicts import VerdictFailed
from quorum.streams.ops.changes import change_request
from quorum.streams.transports.kafka.wire import SequencerCheckpoint, frame_headers
from quorum.streams.transports.raw_records import RawRecord, dead_letter
from quorum.streams.workers.sequencer.deletions import deletion_alert
from tests.support.cli.commands import quorum
from tests.support.lake.lakes import fill as fill_lake
from tests.support.schemas.samples import sparse
from tests.support.streams.lake_sessions import (
    NAME,
    Topics,
    cluster_lake,
    failure,
    paper_lake,
    partition_for,
    record,
    succeed,
    topics_of,
)
from tests.support.streams.transports.embedded.rig import BOOK, Rig, running


@pytest.fixture
def rig() -> Iterator[Rig]:
    with running() as rig:
        rig.trade(70)
        yield rig


def verdict(rig: Rig) -> VerdictFailed:
    return replace(sparse(VerdictFailed), **rig.stamp(), book=NAME, seq=0)


def with_copy(topics: Topics, topic: str, kind: type[Event], **changes: Any) -> tuple[Topics, int]:
    """Return the topics with a changed copy after the first event of a kind, and the copy's offset."""
    events = topics[topic]
    offset = 1 + next(n for n, each in enumerate(events) if isinstance(each, kind))
    copy = replace(events[offset - 1], **changes)
    return topics | {topic: [*events[:offset], copy, *events[offset:]]}, offset


def letter(topic: str, offset: int, event: Event, code: str) -> Event:
    return dead_letter(
        RawRecord(topic, 0, offset, 0, encode(event)), RefusedError("", "", "", event.id, code=code), event.observed_at
    )


@pytest.mark.parametrize(
    ("topic", "kind"),
    [
        ("paper-fills", OrderFilled),
        ("fills", OrderFilled),
        ("paper-fills", OrderAccepted),
        ("control", BookPaused),
        ("verdicts", VerdictFailed),
        ("targets", TargetsStated),
    ],
)
def test_an_input_that_the_journal_has_skipped_fails(rig: Rig, topic: str, kind: type[Event], tmp_path: Path) -> None:
    for _ in range(2):
        rig.command(BookPaused)
        rig.send(verdict(rig))
        rig.trade(1)
    topics = topics_of(rig)
    topics["fills" if topic == "fills" else "paper-fills"] = topics.pop("paper-fills")
    topics["verdicts"] = rig.events(VerdictFailed)
    topics["targets"] = [replace(each, seq=0) for each in rig.entries(TargetsStated)]
    assert "every byte equal" in succeed("audit", cluster_lake(tmp_path / "sound", topics))

    topics, offset = with_copy(topics, topic, kind, id="lost")
    lake = cluster_lake(tmp_path / "lake", topics)
    assert f"{kind.__name__} lost at {topic}/0/{offset}" in failure(lake)
    succeed("books", "export", NAME, "--lake", lake, "--out", tmp_path / "run")
    assert quorum("audit", tmp_path / "run").code == 1


def test_an_input_with_a_reason_to_be_absent_passes(rig: Rig, tmp_path: Path) -> None:
    sound = topics_of(rig)
    lost, offset = with_copy(sound, "paper-fills", OrderFilled, id="lost")
    fill = lost["paper-fills"][offset]
    before = replace(fill, observed_at=sound["journal"][0].observed_at - NS_PER_S)
    lakes: dict[str, Topics] = {
        "repeat": with_copy(sound, "paper-fills", OrderFilled)[0],
        "other book": with_copy(sound, "paper-fills", OrderFilled, id="lost", book="other")[0],
        "dead letter": lost | {"dead-letters": [letter("paper-fills", offset, fill, "invalid")]},
        "before the book": sound | {"paper-fills": [before, *sound["paper-fills"]]},
        "after the lake": sound | {"fills": [replace(fill, observed_at=rig.now + NS_PER_S)]},
    }
    for name, topics in lakes.items():
        assert "every byte equal" in succeed("audit", cluster_lake(tmp_path / name, topics)), name


def test_the_dead_letter_of_a_repeat_does_not_excuse_its_original(rig: Rig, tmp_path: Path) -> None:
    topics, offset = with_copy(topics_of(rig), "paper-fills", OrderFilled, id="lost")
    fills = topics["paper-fills"]
    fills.append(fills[offset])
    repeat = letter("paper-fills", len(fills) - 1, fills[offset], "duplicate")
    assert "lost at" in failure(cluster_lake(tmp_path / "lake", topics | {"dead-letters": [repeat]}))


def test_an_input_that_may_have_a_reason_to_be_absent_is_named(rig: Rig, tmp_path: Path) -> None:
    rig.apply(replace(BOOK, mark_every_min=7))
    rig.trade(1)
    sound = topics_of(rig)
    lost, offset = with_copy(sound, "paper-fills", OrderFilled, id="lost")
    fill = lost["paper-fills"][offset]
    settings = replace(sound["control"][0], id="lost", observed_at=fill.observed_at)
    first, *others = sound["control"]
    lakes: dict[str, Topics] = {
        "not have read": sound | {"fills": [fill]},
        "lost records": lost | {"alerts": [*sound["alerts"], deletion_alert("paper-fills", NAME, rig.now)]},
        "dead letter": sound | {"control": [first, settings, *others]},
        "refused": with_copy(sound, "paper-fills", OrderFilled, id="lost", price=Decimal(-1))[0],
    }
    for reason, topics in lakes.items():
        unchecked = succeed("audit", cluster_lake(tmp_path / reason, topics)).splitlines()[1]
        assert unchecked.startswith("not checked: ")
        assert reason in unchecked
        assert " lost at " in unchecked

    conflict, offset = with_copy(sound, "paper-fills", OrderFilled, quantity=Decimal(7))
    assert f"at paper-fills/0/{offset}" in succeed("audit", cluster_lake(tmp_path / "conflict", conflict))


def test_the_last_record_of_a_topic_fails_once_the_sequencer_has_passed_it(rig: Rig, tmp_path: Path) -> None:
    topics = topics_of(rig)
    topics["fills"] = [replace(rig.entries(OrderFilled)[0], id="lost", seq=0)]
    *journal, last = topics["journal"]
    for read in (0, 1):
        lake = cluster_lake(tmp_path / str(read), topics | {"journal": journal})
        headers = packed(frame_headers(SequencerCheckpoint({NAME: last.seq}, {"fills": {"0": read}}), 1))
        newest = replace(record("journal", len(journal), last), headers=headers)
        fill_lake(FolderStore(lake), "journal", partition_for("journal"), [(len(journal), last.seq, [newest])])
        assert quorum("audit", lake).code == read


def test_the_last_record_of_a_topic_fails_once_the_book_has_gone_on_for_long(rig: Rig, tmp_path: Path) -> None:
    fill = replace(rig.entries(OrderFilled)[0], id="lost", seq=0)
    rig.now += (MAX_LAG_MIN + 1) * NS_PER_MIN
    rig.trade(1)
    assert "lost at fills/0/0" in failure(cluster_lake(tmp_path / "lake", topics_of(rig) | {"fills": [fill]}))


def test_an_embedded_log_that_has_skipped_a_command_fails_in_its_export_and_its_lake(tmp_path: Path) -> None:
    with running() as rig:
        rig.trade(3)
        rig.send(replace(change_request(replace(BOOK, name="other"), "ann"), **rig.stamp(), key=NAME))  # refused
        rig.trade(3)
        waiting = rig.command(BookPaused)
        rig.audit(tmp_path / "run")

        rig.turn()
        kill = replace(KillSwitchPulled(**rig.stamp(), key=NAME, operator="ann"), id="lost")
        position = rig.log.store.append([("control", kill)], rig.now)
        rig.log.store.append([], rig.now, inputs_read=position)
        rig.restart()
        rig.trade(1)
        succeed("books", "export", NAME, "--out", tmp_path / "run")
        result = quorum("audit", tmp_path / "run")
        assert (result.code, "KillSwitchPulled lost" in result.err, waiting.id in result.err) == (1, True, False)

        rig.command(BookPaused)
        rig.trade(70)
        assert "KillSwitchPulled lost" in failure(paper_lake(tmp_path / "lake", rig))
