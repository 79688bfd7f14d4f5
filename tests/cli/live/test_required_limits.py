"""Real money does not start until its book states a size and limits."""

from pathlib import Path
from typing import Any

import pytest
import yaml

from quorum.books.fitting import Fitted
from quorum.books.starter import book_yaml
from quorum.cli.live.book_files import load_live_book
from quorum.schemas.book.parse import parse_book
from quorum.schemas.book.required_limits import unstated_limits
from tests.support.cli.commands import quorum
from tests.support.streams.accounts import LIMITS

PAPER: dict[str, Any] = {"name": "b", "instruments": [{"id": "A/USD@x"}]}
REAL = PAPER | {"cash": 1000, "accounts": {"x": {"kind": "own", **LIMITS}}}


@pytest.mark.parametrize("command", ["live", "books apply"])
def test_the_refusal_prints_a_block_that_keeps_what_is_stated_and_is_accepted(command: str, tmp_path: Path) -> None:
    path = tmp_path / "b.yaml"
    path.write_text(yaml.safe_dump(REAL | {"risk": {"order_pct": 80, "max_orders_per_day": None}}))
    refused = quorum(*command.split(), path)
    assert refused.code
    assert (
        "must state strategy.rule, risk.max_position_pct, risk.max_exposure_pct, breakers.max_drawdown_pct"
        in refused.err
    )
    path.write_text(yaml.safe_dump(REAL) + refused.out)
    risk = load_live_book(path, ()).risk
    assert (risk.order_pct, risk.max_position_pct, risk.max_exposure_pct, risk.max_orders_per_day) == (80, 80, 80, None)


@pytest.mark.parametrize("accounts", [{}, {"x": {"exchange": "okx", "testnet": True, **LIMITS}}])
def test_play_money_only_warns(accounts: object, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (path := tmp_path / "b.yaml").write_text(yaml.safe_dump(PAPER | {"accounts": accounts}))
    load_live_book(path, ())
    assert f"does not state {'strategy.rule, cash, ' if accounts else ''}risk.order_pct" in capsys.readouterr().err


@pytest.mark.parametrize("full", [False, True])
@pytest.mark.parametrize("rule", ["", "ema_cross"])
def test_no_limit_of_a_starter_is_the_users_until_it_is_changed(rule: str, full: bool) -> None:
    written = yaml.safe_load(book_yaml("b", Fitted(({"id": "A@x"},)), "", "", file="b.yaml", rule=rule, full=full))
    assert len(unstated_limits(parse_book(written))) == 9
    written["risk"] = written.get("risk", {}) | {"order_pct": 5}
    assert len(unstated_limits(parse_book(written))) == 8


@pytest.mark.parametrize("full", [False, True])
def test_a_starter_with_an_account_runs_once_the_printed_block_is_pasted(full: bool, tmp_path: Path) -> None:
    text = book_yaml("b", Fitted(({"id": "A/USD@x"},)), "", "", file="b.yaml", full=full)
    written = yaml.safe_load(text) | {"accounts": REAL["accounts"], "archive": ""}
    (path := tmp_path / "b.yaml").write_text(yaml.safe_dump(written))
    refused = quorum("live", path)
    assert "must state strategy.rule, cash, risk.order_pct" in refused.err
    path.write_text(yaml.safe_dump(written | yaml.safe_load(refused.out)))
    assert load_live_book(path, ()).risk.order_pct == 20
