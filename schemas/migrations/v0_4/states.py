"""States of 0.4.0, which knew less about its executor, and scored calls by another rule. Names are the stored ones."""

from typing import Any

import msgspec
from msgspec import msgpack


class _Runner(msgspec.Struct):
    executor: msgspec.Raw = msgspec.Raw()


def with_executor_watch(saved: bytes) -> bytes:
    """Return a live book's snapshot with a watch on its executor, in place of a list of the unanswered orders."""
    if msgpack.decode(saved, type=_Runner).executor:
        return saved
    runner = msgpack.decode(saved)
    orders = runner.pop("unheard", [])
    return msgpack.encode(runner | {"executor": {"unheard": {order["id"]: order for order in orders}}})


class _Call(msgspec.Struct):
    tradable_from: int = 0


class _Calls(msgspec.Struct):
    open: list[_Call] = []
    past: list[_Call] = []


class _Outcomes(msgspec.Struct):
    of: dict[str, _Calls] = {}


class _Voting(msgspec.Struct):
    outcomes: _Outcomes = msgspec.field(default_factory=_Outcomes)


class _DeskOrInstrument(msgspec.Struct):
    voting: _Voting = msgspec.field(default_factory=_Voting)


def with_times_of_calls(saved: bytes) -> bytes:
    """Return a desk's state in which every call has its start and its horizon. A later state may hold old calls."""
    voting = msgpack.decode(saved, type=dict[str, _DeskOrInstrument]).get("", _DeskOrInstrument()).voting
    if all(call.tradable_from for calls in voting.outcomes.of.values() for call in (*calls.open, *calls.past)):
        return saved

    desk = msgpack.decode(saved)
    for calls in desk[""]["voting"]["outcomes"]["of"].values():
        for call in *calls["open"], *calls.get("past", ()):
            if not call.get("tradable_from"):
                call.update(_times_of(call))
    return msgpack.encode(desk)


def _times_of(call: dict[str, Any]) -> dict[str, int]:
    if call["awaits"]:
        return {"tradable_from": call["made_at"]}

    # Most calls started at the last price before their answer. Without `tradable_from`, they are never scored anew.
    started_at = call["started_at"] or call["made_at"]
    return {"started_at": started_at, "horizon_ns": call["horizon_ns"] or call["until"] - started_at}
