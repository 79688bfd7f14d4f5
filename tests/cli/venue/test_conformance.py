"""`quorum venue conformance`: input checks, supervision of the executor under test, and printed findings."""

import os
import sys
from pathlib import Path

import pytest

from quorum.cli.venue.conformance import print_findings
from quorum.schemas.errors import QuorumError
from quorum.testkit.conformance.requirements import judge
from quorum.testkit.conformance.supervised import Supervised
from tests.support.cli.commands import EXAMPLES, refusal
from tests.support.patience import wait_for
from tests.support.streams.executors import CancelsWhatIsFilled, Forgets, Honest, Unreadable, played_to

BOOK = EXAMPLES / "btc.yaml"


@pytest.mark.parametrize(
    ("option", "value", "error"),
    [
        ("--price", "0", "--price 0: must be a number above zero"),
        ("--price", "much", "--price much: must be a number above zero"),
        ("--quantity", "-1", "--quantity -1: must be a number of at least zero"),
        ("--quantity", "nan", "--quantity nan: must be a number of at least zero"),
    ],
)
def test_rejects_an_invalid_price_or_quantity(option: str, value: str, error: str) -> None:
    assert refusal("venue", "conformance", BOOK, option, value) == error


def test_rejects_a_missing_book(tmp_path: Path) -> None:
    assert "no such file" in refusal("venue", "conformance", tmp_path / "none.yaml")


def test_rejects_an_executor_command_that_does_not_exist() -> None:
    with pytest.raises(QuorumError, match="--run no-such-program"):
        Supervised(["no-such-program"], dict(os.environ))


def test_a_dead_executor_is_restarted_until_the_kit_exits(tmp_path: Path) -> None:
    starts = tmp_path / "starts"
    program = f"import os, time; open({str(starts)!r}, 'a').write(f'{{os.getpid()}} '); time.sleep(600)"
    with Supervised([sys.executable, "-c", program], dict(os.environ)) as executor:
        wait_for(lambda: starts.exists() and len(starts.read_text().split()) == 1)
        executor.kill()
        wait_for(lambda: len(starts.read_text().split()) == 2)
    for pid in map(int, starts.read_text().split()):
        with pytest.raises(ProcessLookupError):
            os.kill(pid, 0)


@pytest.mark.parametrize(
    ("kind", "texts"),
    [
        (Honest, []),
        (CancelsWhatIsFilled, ["life (market, order ", "): OrderCanceled, but the order is filled", "fills/3/"]),
        (Forgets, ["restart (restart, order ", "): was forgotten during the restart: it is still accepted"]),
        (Unreadable, ["readable: OrderFilled.price", "The test ended at the first record"]),
    ],
)
def test_findings_name_the_broken_requirement_order_and_record(
    kind: type[Honest], texts: list[str], capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "200")
    findings = judge(played_to(kind()))
    print_findings(findings)
    out = capsys.readouterr().out
    assert all(finding.requirement in out and finding.promise in out for finding in findings)
    assert ("broken" in out) == bool(texts)
    assert all(text in out for text in texts)
