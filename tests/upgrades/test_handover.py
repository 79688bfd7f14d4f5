"""An audit checks the state that one release has handed to the next."""

import zlib
from itertools import islice
from pathlib import Path

import pytest
from msgspec.structs import replace

from quorum.replay.audit.journal import read_journal
from quorum.replay.audit.run import audit
from quorum.runs.rundir import RunDir
from quorum.schemas.errors import DivergedError
from quorum.schemas.events.lifecycle import SoftwareChanged
from quorum.streams.workers.desk.book_runner import BookRunner
from tests.support.upgrades.recordings import RECORDED, Recording


@pytest.mark.slow
@pytest.mark.parametrize(("state", "finding"), [("same", ""), ("other", "was verified"), ("junk", "cannot be read")])
def test_only_the_state_that_the_journal_leads_to_passes(
    state: str, finding: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = Recording(RECORDED[-1], tmp_path).runs[0]
    host = BookRunner(run.name)
    events = RunDir.events
    host.feed([*islice(read_journal(run / "log" / "journal.jsonl"), 20)])
    assert host.running.desk
    host.running.desk.texts.source_by_skeleton |= {"a": "a"} if state == "other" else {}
    [change] = host.switch_software()
    changes = [replace(change, state=zlib.compress(b"junk")) if state == "junk" else change]
    monkeypatch.setattr(RunDir, "events", lambda *args: changes if SoftwareChanged in args else events(*args))
    if finding:
        with pytest.raises(DivergedError, match=finding):
            audit(run)
    else:
        assert audit(run).derived_events
