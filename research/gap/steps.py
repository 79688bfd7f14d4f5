"""The steps from a backtest to its live session. Each takes one more thing from the session."""

from __future__ import annotations

from enum import IntEnum, auto


class Step(IntEnum):
    """A replay in the chain. It keeps what all earlier steps took from the session."""

    BACKTEST = auto()
    DATA = auto()
    COMMANDS = auto()
    VERDICTS = auto()
    INPUT_DELAYS = auto()
    VERDICT_DELAYS = auto()
    ORDER_DELAYS = auto()
    FEE_RATES = auto()
    FUNDING = auto()
    PRICES = auto()
    REJECTIONS = auto()
    REPORTS = auto()


PARTS: dict[str, dict[Step, str]] = {
    "data": {Step.DATA: "missing, extra and different data"},
    "decisions": {
        Step.COMMANDS: "commands and changes of the book",
        Step.VERDICTS: "failed and different verdicts",
    },
    "latency": {
        Step.INPUT_DELAYS: "late data, clock and backlogs",
        Step.VERDICT_DELAYS: "late verdicts and predictions",
        Step.ORDER_DELAYS: "late orders, cancels and reports",
    },
    "fees": {Step.FEE_RATES: "fee rates", Step.FUNDING: "funding"},
    "fills": {
        Step.PRICES: "fill prices",
        Step.REJECTIONS: "rejected orders",
        Step.REPORTS: "all else in the venue's reports",
    },
}
"""Fees come before fills: a fee changes the size of later orders, which the recorded fills could not follow.
Prices come before rejections: a worse price moves a stop, after which the venue rejects the exit."""
