"""What the settings of instruments, strategy, exits, risk and execution need."""

from quorum.schemas.book.needs.need import Need
from quorum.schemas.book.risk import SIZING_NUMBERS


def _sizing_need(number: str, method: str) -> Need:
    advice = f"without `risk.sizing: {method}`; set that, or remove this setting"
    return Need(f"risk.{number}", advice, lambda _, risk: risk.sizing == method, "risk.sizing")


TRADING_NEEDS = (
    *(_sizing_need(number, method) for number, method in SIZING_NUMBERS.items()),
    Need(
        "exits.trail_after_atr",
        "without a trailing stop; set trail_atr or trail_pct",
        lambda _, exits: exits.trail_atr or exits.trail_pct,
        "exits.trail_atr exits.trail_pct",
    ),
)
