"""A machine-learning model as the rule, in training, replays and audits."""

import csv
from collections.abc import Iterable
from pathlib import Path

import numpy as np
import pytest

from quorum import features
from quorum.agents.desk import Desk
from quorum.books.files import load_book
from quorum.market.frame import Frame
from quorum.replay.audit.run import audit
from quorum.research.experiments.outputs import TABLE
from quorum.schemas.book.book import Book
from quorum.schemas.codec import decode
from quorum.schemas.errors import BookError, DivergedError
from quorum.schemas.events.execution import OrderFilled
from quorum.strategies.host.errors import StrategyAnswerError
from quorum.strategies.host.host import CodeHost
from tests.support.cli.commands import quorum, refusal
from tests.support.replay.market import engine_of
from tests.support.replay.memorylog import MemoryLog
from tests.support.strategies.models import BTC, ETH, first_rows, write_model

END = "2024-01-01T08:00"
SAME_RULE = """\
from quorum import rule
from quorum.indicators import rsi

@rule
def wanted(bar, last, strength=rsi(14), size=1.0):
    return size * (strength < 40)
"""


def replayed(book: Book, frames: Iterable[Frame]) -> dict[str, list[bytes]]:
    log = MemoryLog()
    list(engine_of(book, log).run(frames))
    return log.lines


def test_a_model_trades_like_the_same_rule(tmp_path: Path) -> None:
    path = write_model(tmp_path, strategy={"stop_atr": 1, "with": {"size": 0.5}})

    def fills() -> list[object]:
        book = load_book(path)
        log = replayed(book, [first_rows(book, 900)])
        assert any(b"its stop has closed" in line for line in log["signals"])
        return [(x.side, x.price, x.quantity) for x in map(decode, log["journal"]) if isinstance(x, OrderFilled)]

    of_model = fills()
    (tmp_path / "dip.py").write_text(SAME_RULE.replace("@rule", "@rule(reenter=False)"))
    assert of_model == fills()


@pytest.mark.slow
def test_batches_and_checkpoints_do_not_change_the_log(tmp_path: Path) -> None:
    feature = 'rsi(5).every("5m") + rsi(9) - rsi(9).of("BTC")'
    book = load_book(write_model(tmp_path, feature=feature, instruments=[{"id": BTC}, {"id": ETH}]))
    frame = first_rows(book, 600)
    whole = replayed(book, [frame])
    assert len(whole["orders"]) > 10
    assert replayed(book, [frame.cut(i, i + 1) for i in range(600)]) == whole
    log = MemoryLog()
    first = engine_of(book, log)
    second = engine_of(book, log)

    def stop_at_an_order(event: object) -> None:
        MemoryLog.derived(log, event)  # type: ignore[arg-type]
        first.stop = "orders" in log.lines

    log.derived = stop_at_an_order  # type: ignore[method-assign]
    next(first.run([frame.cut(0, 400)]))
    assert first.rows < 399
    second.restore(first.checkpoint())
    list(second.run([frame.cut(second.rows, 399), frame.cut(399, 600)]))
    assert log.lines == whole


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        ("np.where(bar.time % 86_400 == 10_800, np.inf, 0)", "03:00.* UTC: .* returned inf as its position"),
        ("strength", "must be from -1 to 1"),
        ("np.ones(len(strength) - 1)", r"shape \(0,\) instead of \(1,\)"),
        ("np.ones((len(strength), 2))", "one value per row"),
        ("None", "without numbers"),
        ("['1'] * len(strength)", "without numbers"),
        ("1 / 0", "division by zero"),
        ("__import__('sys').exit()", "line 7: SystemExit"),
    ],
)
def test_a_faulty_model_ends_a_replay_without_an_order(tmp_path: Path, answer: str, reason: str) -> None:
    book = load_book(write_model(tmp_path, answer))
    log = MemoryLog()
    with pytest.raises((StrategyAnswerError, ZeroDivisionError), match=reason):
        list(engine_of(book, log).run([first_rows(book, 500)]))
    assert "orders" not in log.lines


@pytest.mark.parametrize(
    "answer",
    [
        "strength >= 1",
        "strength / 2",
        "np.multiply(strength, 0.5, out=strength)",
        "strength[:, None].astype('float32')",
        "strength.squeeze()",
    ],
)
def test_the_habits_of_libraries_are_no_fault(tmp_path: Path, answer: str) -> None:
    book = load_book(write_model(tmp_path, answer, "close / close"))
    assert replayed(book, [first_rows(book, 50)])["orders"]


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        ("level.txt", "gone.txt", "train the model first"),
        ('["level.txt"]', '"level.txt"', "write `files` out"),
        (", load=np.loadtxt", "", "needs a function that loads"),
        ("np.loadtxt", "np.load", "cannot be loaded"),
        ("bar, fitted", "bar, last", "no value for `last`"),
        ("rsi(14)", "sentiment", "cannot read `sentiment`"),
        ("rsi(14)", "window(3)", "single numbers"),
        ("strength", "volume", "is a column of the bars"),
        ("numpy", "nompy", "line 1: ModuleNotFoundError"),
    ],
)
def test_a_wrong_file_is_refused_in_one_sentence(tmp_path: Path, old: str, new: str, reason: str) -> None:
    path = write_model(tmp_path)
    file = tmp_path / "dip.py"
    file.write_text(file.read_text().replace(old, new))
    assert reason in refusal("replay", path, "--out", tmp_path / "run")


def test_a_file_that_differs_from_its_digest_is_not_loaded(tmp_path: Path) -> None:
    book = load_book(write_model(tmp_path))
    (tmp_path / "level.txt").write_text("41")
    with pytest.raises(BookError, match="has changed"):
        CodeHost(Desk(book))


@pytest.mark.slow
def test_an_audit_runs_no_model_but_checks_what_came_of_its_answers(tmp_path: Path) -> None:
    run = tmp_path / "run"
    result = quorum("replay", write_model(tmp_path), "--to", END, "--out", run)
    assert "was learned from earlier data" in " ".join(result.out.split()), result
    (tmp_path / "level.txt").unlink()
    assert not audit(run).reran
    assert refusal("replay", run / "book.json", "--out", tmp_path / "again")
    journal = run / "log" / "journal.jsonl"
    journal.write_text(journal.read_text().replace('"size":1.0', '"size":0.5', 1))
    with pytest.raises(DivergedError, match=r"signals|proposals"):
        audit(run)


def test_a_sweep_varies_a_models_settings(tmp_path: Path) -> None:
    path = write_model(tmp_path)
    out = tmp_path / "sweep"
    result = quorum("sweep", path, "--vary", "strategy.with.size=0,1", "--to", END, "--workers", "1", "--out", out)
    assert result.code == 0, result
    rows = csv.DictReader((out / TABLE).read_text().splitlines())
    assert {row["strategy.with.size"]: row["orders"] != "0" for row in rows} == {"0": False, "1": True}


def test_training_gets_the_columns_that_the_model_gets(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    saved = "print(*[bar[x][-1] for x in 'open high low close volume time strength'.split()]) or 0 * strength"
    path = write_model(tmp_path, saved, strategy={"with": {"strength.period": 5}})
    book = load_book(path)
    replayed(book, [first_rows(book, 450)])
    (tmp_path / "level.txt").unlink()
    table = features(path, end=END)
    assert np.array_equal(
        np.array(table.columns)[[*range(6), -1], :445], np.loadtxt(capsys.readouterr().out.splitlines()).T
    )


@pytest.mark.slow
def test_check_passes_a_sound_model_and_names_a_random_one(tmp_path: Path) -> None:
    result = quorum("strategy", "check", write_model(tmp_path), "--events", "300")
    assert (result.code, "none found" in result.out) == (0, True), result
    result = quorum(
        "strategy", "check", write_model(tmp_path, "np.random.default_rng().random(len(strength))"), "--events", "300"
    )
    assert (result.code, "not repeatable" in result.err) == (1, True), result


@pytest.mark.slow
def test_check_finds_an_indicator_with_hidden_state(tmp_path: Path) -> None:
    counter = "(lambda seen: __import__('quorum').indicator(lambda bar, last: seen.append(1) or len(seen)))([])()"
    result = quorum("strategy", "check", write_model(tmp_path, feature=counter), "--events", "50")
    assert "decides differently" in result.err


@pytest.mark.parametrize(
    ("above", "feature", "words"),
    [
        ("from quorum import breaker\n@breaker\ndef halt(account): pass", "close", "named as risk.code"),
        (
            "from quorum import indicator\ndef of(x): return indicator(lambda bar, last: x)()",
            "of(1) + of(2)",
            "two ind",
        ),
    ],
)
def test_a_file_is_refused_if_part_of_it_would_be_ignored(above: str, feature: str, words: str, tmp_path: Path) -> None:
    book = write_model(tmp_path, feature=feature)
    source = tmp_path / "dip.py"
    source.write_text(f"{above}\n{source.read_text()}")
    assert words in refusal("replay", book, "--out", tmp_path / "run")
