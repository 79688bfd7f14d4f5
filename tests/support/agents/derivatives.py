"""Two futures contracts."""

from datetime import UTC, datetime
from typing import Any

from quorum.schemas.base import NS_PER_S
from tests.support.agents.builders import at

NEAR = "ESH@cme"
FAR = "ESM@cme"


def future(name: str, minutes: int, **more: Any) -> dict[str, Any]:
    expiry = f"{datetime.fromtimestamp(at(minutes) // NS_PER_S, UTC):%FT%TZ}"
    return {"id": name, "kind": "future", "expiry": expiry, "close_before_expiry_min": 10, "multiplier": 50} | more
