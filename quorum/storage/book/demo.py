"""The book of `quorum demo`."""

from __future__ import annotations

import math
from decimal import Decimal
from pathlib import Path

import yaml

from quorum.schemas.book.parse import DAY_MIN, with_values
from quorum.storage.book.fitting import Fitted
from quorum.storage.book.starter import book_yaml

INSTRUMENT = "BTC/USD@synthetic"
MODEL_BUDGET_USD = 2


def demo_yaml(file: Path, mode: str, bar_min: int) -> str:
    """Return the YAML of the book of `quorum demo`, for bars of `bar_min` minutes.

    Its moving averages are short enough to give the 30 trades that a significance test needs.
    """
    # Prices spread with the square root of time.
    fast = max(3, 60 // bar_min)
    spread = math.sqrt(bar_min)
    fitted = Fitted(
        ({"id": INSTRUMENT, "lot_size": Decimal("0.0001"), "tick_size": Decimal("0.01"), "shortable": False},),
        bar_s=60 * bar_min,
        periods=(fast, 4 * fast),
        flash_move_pct=round(min(8.0, 2.0 * spread), 1),  # less than the flash crash
        crash_move_pct=6.0,  # more than a usual day's range
    )
    title = "A book for a synthetic market: no data in it is real."
    return book_yaml("demo", fitted, mode, "archive", file=str(file), title=title)


def with_model(text: str, model: str, out: Path) -> str:
    """Rewrite the demo book's YAML so that `model`, a value of `--model`, is its only voter and is asked once a day.

    `out` is the book's folder. In the mode `consensus`, the rule is removed, so that the vote alone decides.
    """
    from quorum.storage.book.model_option import PATIENT_S, model_named

    name, settings = model_named(model, out)
    changes = {
        "instruments.0.shortable": True,
        "text.window_min": DAY_MIN,
        "strategy.bias_ttl_min": DAY_MIN,
        "models": {name: settings},
        "analysts": {"models": [name], "every_min": DAY_MIN, "on_news": False, "deadline_s": PATIENT_S},
        "consensus.agree": 1,
        "budget.per_day_usd": MODEL_BUDGET_USD,
    }
    data = with_values(yaml.safe_load(text), changes)
    if data["strategy"]["mode"] == "consensus":  # the other modes need their rule
        data["strategy"]["rule"] = "none"
    return f"{text.splitlines()[0]}\n{yaml.safe_dump(data, sort_keys=False, default_flow_style=None, width=120)}"
