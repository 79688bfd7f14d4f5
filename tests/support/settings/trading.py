"""The cases of the sections strategy, exits, risk, breakers and execution."""

from tests.support.settings.harness import Case

CASES = {
    "risk.kelly_fraction": Case(0.01, scene={"risk.min_kelly_trades": 2}),
    "exits.trail_after_atr": Case(3, needs={"exits.trail_atr": 1, "exits.stop_pct": 5}),
}
