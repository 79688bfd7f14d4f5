"""Every setting acts, is named as unused, or is refused. They come from the schema, so a new one needs a case."""

import msgspec
import pytest

from quorum.agents.goals import styles
from quorum.schemas.book import idle, jsonschema, parse
from quorum.schemas.book.book import Book
from tests.support.settings import harness, trading
from tests.support.settings.cases import CASES
from tests.support.settings.harness import book_with, every_setting, faults_of, is_ignored_with, logged
from tests.support.settings.occasions import PORTFOLIO, traded


def test_every_setting_has_a_case():
    settings = every_setting()

    assert [path for path in settings if path not in CASES] == []
    assert [path for path in CASES if path not in settings] == []


@pytest.mark.slow
@pytest.mark.parametrize("setting", CASES)
def test_a_setting_acts_or_is_refused(setting):
    assert list(faults_of(setting, CASES[setting])) == []


# A value that only turns something off holds in any book.
OF_POSITIONS = [
    setting
    for setting, case in trading.CASES.items()
    if case.observe in (traded, logged) and not setting.startswith("breakers") and case.value is not False
]


@pytest.mark.slow
@pytest.mark.parametrize("setting", OF_POSITIONS)
def test_a_setting_acts_on_a_portfolio_or_is_refused(setting):
    assert not is_ignored_with(setting, CASES[setting], PORTFOLIO)


def test_the_portfolio_of_these_cases_trades():
    assert len(logged(book_with(PORTFOLIO))["orders"]) > 10


def test_the_log_has_no_record_of_the_settings():
    assert logged(book_with({"archive": "elsewhere"})) == logged(book_with())


def is_within(one, other):
    return one.startswith(other) or other.startswith(one)


def test_every_need_names_settings():
    named = {path for need in idle.NEEDS for path in f"{need.settings} {need.switches}".split()}
    settings = [f"{setting}." for setting in every_setting()]

    assert [path for path in named if not any(is_within(setting, f"{path}.") for setting in settings)] == []


# Planted bugs


@pytest.fixture
def plant(monkeypatch):
    """Patch the product, and keep its runs apart from those of the other tests."""
    monkeypatch.setattr(harness, "_observed", harness._observed.__wrapped__)
    return monkeypatch.setattr


def needs_without(setting):
    return [need for need in idle.NEEDS if setting not in need.settings.split()]


def test_a_setting_that_the_desk_does_not_read_is_found(plant):
    plant(styles, "lifetime_s", lambda _: 300)

    (fault,) = faults_of("execution.lifetime_s", CASES["execution.lifetime_s"])

    assert fault == "execution.lifetime_s changes nothing, although it has all that it needs"


def test_a_missing_need_is_found(plant):
    plant(idle, "NEEDS", needs_without("execution.offset_bps"))

    (fault,) = faults_of("execution.offset_bps", CASES["execution.offset_bps"])

    assert fault == "execution.offset_bps is accepted and ignored without execution.style"


def test_a_sizing_number_that_selects_no_method_is_found(plant):
    plant(idle, "NEEDS", needs_without("risk.risk_per_trade_pct"))
    plant(parse, "_with_sizing", lambda data, _: data)

    assert list(faults_of("risk.risk_per_trade_pct", CASES["risk.risk_per_trade_pct"]))


def test_a_setting_that_a_portfolio_ignores_is_found(plant):
    plant(idle, "NEEDS", needs_without("risk.order_pct"))

    assert is_ignored_with("risk.order_pct", CASES["risk.order_pct"], PORTFOLIO)


def test_a_new_setting_without_a_case_is_found(plant):
    plant(jsonschema, "Book", msgspec.defstruct("Book", [("novel", int, 0)], bases=(Book,), kw_only=True))

    with pytest.raises(AssertionError, match="novel"):
        test_every_setting_has_a_case()
