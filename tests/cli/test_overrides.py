"""Variables override a book's file, visibly, and never a stored book."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from quorum.books.files import load_book
from quorum.cli.live_connection import NOT_YET
from quorum.runs.rundir import RunDir
from quorum.schemas.errors import BookError
from quorum.streams.ops.command_outcome import CommandOutcome
from tests.support.cli.commands import SESSION, quorum, refusal

BOOK = SESSION / "book.yaml"


@pytest.mark.parametrize(
    ("name", "text", "setting", "value"),
    [
        ("QUORUM_RISK_ORDER_PCT", "5", "risk.order_pct", 5.0),
        ("QUORUM_RISK_ORDER_PCT", "", "risk.order_pct", 40.0),
        ("QUORUM_BREAKERS_MAX_DRAWDOWN_PCT", "null", "breakers.max_drawdown_pct", None),
        ("QUORUM_RISK_MANUAL_TRADES", "true", "risk.manual_trades", True),
        ("CONFIDENCE_THRESHOLD", "0.8", "risk.confidence_threshold", 0.8),
        ("MIN_SIMILAR_TRADES", "5", "rag.min_similar_trades", 5),
        ("MIN_WEIGHTED_WIN_RATE", "0.4", "rag.min_weighted_win_rate", 0.4),
        ("QUORUM_RAG_MAX_AGE_DAYS", "9", "rag.max_age_days", 9),
        ("QUORUM_VENUE_TAKER_BPS", "2.5", "venue.taker_bps", 2.5),
        ("QUORUM_VENUE_BINANCE_KEY", "secret", "venue.taker_bps", 10.0),
    ],
)
def test_override(monkeypatch: pytest.MonkeyPatch, name: str, text: str, setting: str, value: object) -> None:
    monkeypatch.setenv(name, text)
    section, field = setting.split(".")
    assert getattr(getattr(load_book(BOOK), section), field) == value


@pytest.mark.parametrize(
    ("name", "advice"),
    [
        ("QUORUM_RISK_ORDR_PCT", "QUORUM_RISK_ORDER_PCT?"),
        ("QUORUM_RSK_ORDER_PCT", "QUORUM_RISK_ORDER_PCT?"),
        ("QUORUM_ORDER_PCT", "QUORUM_RISK_ORDER_PCT?"),
        ("QUORUM_VENUE_TAKER_BP", "QUORUM_VENUE_TAKER_BPS?"),
        ("CONFIDENCE_TRESHOLD", "CONFIDENCE_THRESHOLD?"),
        ("QUORUM_RISK_CODE", "unset it"),
        ("QUORUM_CASH", "unset it"),
    ],
)
def test_a_typo_is_refused_without_its_value(monkeypatch: pytest.MonkeyPatch, name: str, advice: str) -> None:
    monkeypatch.setenv(name, "hunter2")
    error = refusal("replay", BOOK)
    assert advice in error
    assert "hunter2" not in error


@pytest.mark.parametrize("text", ["-1", "nan", "five"])
def test_a_value_is_checked_like_one_in_the_file(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    monkeypatch.setenv("QUORUM_RISK_ORDER_PCT", text)
    with pytest.raises(BookError, match=r"risk\.order_pct"):
        load_book(BOOK)


def test_a_run_logs_its_overrides_and_ignores_later_ones(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    run = tmp_path / "run"
    other = tmp_path / "other"
    monkeypatch.setenv("QUORUM_RISK_ORDER_PCT", "5")
    assert "QUORUM_RISK_ORDER_PCT sets risk.order_pct to 5" in quorum("replay", BOOK, "--out", run, "--no-report").err
    monkeypatch.setenv("QUORUM_RISK_ORDER_PCT", "1")
    assert quorum("audit", run).code == 0
    assert quorum("replay", run, "--set", "venue.taker_bps=1", "--out", other).code == 0
    assert load_book(run / "book.json").risk.order_pct == RunDir(other).book().risk.order_pct == 5


def test_variables_that_disagree_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CONFIDENCE_THRESHOLD", "0.8")
    monkeypatch.setenv("QUORUM_RISK_CONFIDENCE_THRESHOLD", "0.6")
    assert "unset one" in refusal("replay", BOOK)


@pytest.mark.parametrize(
    ("change", "reason", "advice"),
    [("order_pct=5", " ", "say why"), ("order_pct", "a", "LIMIT=NUMBER"), ("breakers.cooldown_min=1", "a", "apply")],
)
def test_a_bad_change_of_limits_is_not_sent(change: str, reason: str, advice: str) -> None:
    assert advice in refusal("control", "limits", "btc", change, "--reason", reason)


@pytest.mark.parametrize(
    ("variable", "reason", "is_sent"),
    [
        ("RISK_ORDER_PCT", "", False),
        ("BREAKERS_MAX_DRAWDOWN_PCT", " ", False),
        ("RISK_ORDER_PCT", "rate decision", True),
        ("TEXT_MAX_TEXTS", "", True),
    ],
)
def test_applying_another_limit_needs_a_reason(
    variable: str, reason: str, monkeypatch: pytest.MonkeyPatch, *, is_sent: bool
) -> None:
    registry = Mock(books=[load_book(BOOK)], retired=set())
    request = Mock()
    for name, result in (
        ("cli.live.books.log_of", Mock(address="kafka:x:1")),
        ("streams.workers.sequencer.registry.loaded_registry", registry),
    ):
        monkeypatch.setattr(f"quorum.{name}", Mock(return_value=result))
    monkeypatch.setattr("quorum.streams.ops.change_preview.change_effects", Mock(return_value=["a change"]))
    monkeypatch.setattr("quorum.cli.live.books.send", request)
    monkeypatch.setenv(f"QUORUM_{variable}", "7")
    ended = quorum("books", "apply", BOOK, "--yes", "--reason", reason)
    assert (request.called, "say why" not in ended.err, ended.code == 0) == (is_sent,) * 3


@pytest.mark.parametrize(
    ("first", "sent", "code"),
    [(CommandOutcome(), "abc", NOT_YET), (CommandOutcome(refusal="no"), "a", 2)],
    ids=["slow", "refused"],
)
def test_each_applied_book_is_sent_or_named(
    first: CommandOutcome, sent: str, code: int, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    command = Mock(side_effect=[first, *[CommandOutcome(seq=1, processed_seq=1)] * 2])
    monkeypatch.setattr("quorum.streams.ops.commands.command", command)
    monkeypatch.setattr("quorum.cli.live.books.changes_of", lambda _log, _registry, books: books)
    monkeypatch.setattr("quorum.streams.hosting.recovery.lost_books", Mock(return_value=[]))
    for name in (
        "cli.live.books.log_of",
        "cli.live_connection.log_of",
        "streams.workers.sequencer.registry.loaded_registry",
    ):
        monkeypatch.setattr(f"quorum.{name}", Mock(return_value=Mock(books=[], retired=set(), address="kafka:x:1")))
    for name in "abc":
        (tmp_path / f"{name}.yaml").write_text(f"name: {name}\ninstruments: [{{id: A/USD@x}}]", encoding="utf-8")
    ended = quorum("books", "apply", *sorted(tmp_path.glob("*.yaml")), "--yes")
    assert ("".join(call.args[1].key for call in command.call_args_list), ended.code) == (sent, code)
    assert ("b, c" in ended.err) == (sent == "a")


def test_set_outranks_a_variable_and_is_recorded_for_the_audit(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("QUORUM_RISK_ORDER_PCT", "5")
    changes = ("risk.order_pct=7", "instruments.0.min_notional=12", "text.keys=[BTC, 'a b']", "strategy.stop_atr=null")
    assert quorum("replay", BOOK, *(f"--set={each}" for each in changes), "--out", tmp_path, "--no-report").code == 0
    book = RunDir(tmp_path).book()
    assert (book.risk.order_pct, float(book.instruments[0].min_notional)) == (7, 12)
    assert (list(book.text.keys), book.strategy.stop_atr) == (["BTC", "a b"], None)
    assert quorum("audit", tmp_path).code == 0


@pytest.mark.parametrize(
    ("change", "named"),
    [
        ("risk.ordr_pct=5", "did you mean order_pct?"),
        ("rsk.order_pct=5", "did you mean risk?"),
        ("order_pct=5", "did you mean risk.order_pct?"),
        ("strategy.target_atr=3", "did you mean strategy.take_profit_atr?"),
        ("breakers.actions={}", "did you mean breakers.responses?"),
        ("instruments.9.lot_size=1", "instruments.9.lot_size is not a setting"),
        ("risk.order_pct=five", "risk.order_pct"),
        ("risk.order_pct", "PATH=VALUE"),
        ("analysts.models=[a", "--set analysts.models"),
    ],
)
def test_set_refuses_a_wrong_path_or_value(change: str, named: str) -> None:
    assert named in refusal("replay", BOOK, "--set", change)
