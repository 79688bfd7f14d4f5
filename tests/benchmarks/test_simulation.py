"""The whole live system survives its simulated faults, and the simulation finds planted bugs."""

from collections import Counter

import pytest

from benchmarks.simulation import main, rows_of
from quorum.streams.transports.kafka.reading import no_records_message
from tests.support.system.bugs import BUGS
from tests.support.system.run import COMMAND

SEEDS = range(16)
MAX_SEARCH = 500
"""Seeds within which a planted bug must be found. The rarest fails about one in 70."""


@pytest.mark.slow
def test_the_system_survives_its_faults(capsys: pytest.CaptureFixture[str]) -> None:
    status = main(["--seeds", str(len(SEEDS)), "--workers", "1"])
    printed = capsys.readouterr().out
    assert status == 0, printed
    for state in (
        "fault: kill",
        "zombie",
        "TargetsStated",
        "CorporateActionApplied",
        "held for the open",
        "several currencies",
        "log: caught up",
        "trade at the venue",
        "paid model call",
        "segment archived",
    ):
        assert state in printed


@pytest.mark.slow
def test_ladders_survive_them_too() -> None:
    assert main(["--ladders", "--seeds", "3", "--workers", "1"]) == 0


@pytest.mark.slow
@pytest.mark.parametrize("name", BUGS)
@pytest.mark.sample(3)
def test_each_planted_bug_is_found(name: str) -> None:
    """The known seed is usually enough. If a change to a role has shifted its course, the next ones are tried."""
    first = BUGS[name].seed
    assert main(f"--planted --bug {name} --first {first} --seeds {MAX_SEARCH} --workers 1".split()) == 0, (
        f"the simulation no longer finds {name}. Check that its patch still does harm, and add the fault or check that"
        f" shows it. Then put the seed from `{COMMAND} --planted --bug {name}` into tests/support/system/bugs.py."
    )


@pytest.mark.nightly
def test_a_planted_bug_is_found_and_the_printed_command_shows_it(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--planted", "--bug", "repeats-fills", "--seeds", "100", "--workers", "1"]) == 0
    _, _, arguments = capsys.readouterr().out.splitlines()[1].partition(COMMAND)
    assert main([*arguments.split(), "--show", "paper-fills"]) == 1
    trace = capsys.readouterr().out
    assert "book resumed" in trace
    assert "OrderAccepted" in trace
    assert "duplicated: fills has" in trace.splitlines()[-1]


@pytest.mark.parametrize("arguments", ["--seeds 0", "--seed -1", "--show fills", "--bug repeats-fills", "--bug none"])
def test_the_command_rejects_what_it_cannot_do(arguments: str) -> None:
    with pytest.raises(SystemExit, match="2"):
        main(arguments.split())


def test_the_tally_has_one_row_for_all_blocked_partitions() -> None:
    counts = Counter(
        {no_records_message("ticks", 1, 5): 2, no_records_message("paper-fills", 3, 1_700): 1, "zombie": 4}
    )
    assert list(rows_of(counts).values()) == [3, 4]
