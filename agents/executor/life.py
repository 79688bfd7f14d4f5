"""The life of a placement, one order at the venue, as a table.

sent ──▶ open ──▶ canceling ──▶ ending ──▶ ended      the venue has ended it, and its trades add up
 ├─────────┴──────────┴───────▶ missing ─▶ lost       the venue does not know it; it may still turn up
 └───────────────────────────────────────▶ refused    it never existed

A stop that is being amended is `canceling`, and is `open` again once a lookup shows the change. In any doubt, and
after a restart, it is therefore canceled.
"""

from typing import Literal

from quorum.schemas.events.placements import PlacementStatus

Signal = Literal["seen_open", "seen_ended", "refusal", "cancel", "amended", "absent", "trades_read", "trades_add_up"]
"""`absent`: the venue does not know the order, and was asked after the request could no longer arrive."""

TRANSITIONS: dict[tuple[PlacementStatus, Signal], PlacementStatus] = {
    ("sent", "seen_open"): "open",
    ("sent", "seen_ended"): "ending",
    ("sent", "refusal"): "refused",
    ("sent", "absent"): "missing",
    ("open", "cancel"): "canceling",
    ("open", "seen_ended"): "ending",
    ("open", "trades_add_up"): "ended",
    ("open", "absent"): "missing",
    ("canceling", "amended"): "open",
    ("canceling", "seen_ended"): "ending",
    ("canceling", "trades_add_up"): "ended",
    ("canceling", "absent"): "missing",
    ("ending", "trades_add_up"): "ended",
    ("missing", "seen_open"): "open",
    ("missing", "seen_ended"): "ending",
    ("missing", "trades_read"): "lost",
    ("lost", "seen_open"): "open",
    ("lost", "seen_ended"): "ending",
}
"""(status, signal) to the next status. Any other pair changes nothing: venues repeat themselves and answer from caches.
A timeout is no signal, because it says nothing about the order."""
DONE: tuple[PlacementStatus, ...] = ("ended", "refused", "lost")
