"""The users' Python files of hostile books."""

from quorum.schemas.book.code import Code
from tests.support.strategies.rules import EVERYTHING, rule_file

ALTERNATING = rule_file("return (LONG, FLAT, LONG, SHORT, FLAT)[int(bar.time / 86_400) % 5]")
"""Changes its side on most days."""
_RULE = """
from quorum import Want, rule
from quorum.indicators import across, ema

@rule(reenter=True)
def {name}(bar, last, mean={mean}):
    side = 1.0 if bar.close > {level} else -1.0
    return Want(side * 0.5, {terms})
"""
RULES = (
    Code.of("a.py", _RULE.format(name="a", mean="ema(3)", level="mean", terms="limit=bar.close")),
    Code.of("a.py", _RULE.format(name="a", mean="ema(2).every('5m')", level="mean", terms="minutes=3")),
    Code.of("b.py", _RULE.format(name="b", mean="ema(3), means=across(ema(3))", level="mean", terms="")),
    Code.of("mine.py", EVERYTHING.source.replace('.of("ETH")', '.of("A/USD@x")')),
    rule_file(
        "return Want(LONG if gap > 0 else SHORT, stop=bar.close * (0.99 if gap > 0 else 1.01)) if count < 9 else FLAT",
        "gap=-(1 - (ema(2) * 2 + close) / sma(4) / 3) + 0 / close, count=texts",
    ),
    rule_file(
        "return LONG if math.floor(math.log10(bar.time % 700 + 1) ** 2.5) > 9 else SHORT", decorator='@rule(every="5m")'
    ),
    rule_file("return 1 / 0 if bar.hour == 1.0 else LONG if bar.close > mean else SHORT", "mean=sma(5)"),
)
ANY_BARS = tuple(code for code in RULES if "5m" not in code.source)
"""Rules that also run on daily bars."""
_RISK = """
from quorum import Cap, Halt, breaker, risk_check

@risk_check
def small(entry, account):
    return Cap({}, "too large") if entry.side < 0 or account.positions else None

@breaker
def losing(account):
    return Halt("a loss", {}) if account.equity < account.peak * 0.998 and account.time % 7 < 1 else None
"""
RISK_FILES = (
    Code.of("limits.py", _RISK.format("entry.notional / 2", 5)),
    Code.of("limits.py", _RISK.format("0 if account.hour % 1 < 0.3 else 3000", None)),
    Code.of("limits.py", _RISK.format("3000 / (int(account.hour) - 1)", 1)),
)
