"""What the executor of a real account records besides its answers to orders. `key` is the instrument.

These events share the topic `fills` with the answers, so a restart reads all of them in the order of writing.
"""

from __future__ import annotations

from decimal import Decimal
from typing import Literal

from quorum.schemas.events.execution import ExecutorRecord, OrderType, TimeInForce
from quorum.schemas.fields import Blob, DecimalLevel, DecimalSize, DecimalSizeOrZero, Label, Name, Note, Time

PlacementStatus = Literal["sent", "open", "canceling", "ending", "missing", "ended", "refused", "lost"]
DifferenceKind = Literal["position", "balance", "order", "trades", "fee", "stop", "market", "forgery"]


class RequestCopied(ExecutorRecord, frozen=True, kw_only=True):
    """The executor keeps the record of `orders` whose id is `cause`, in case that topic loses it."""

    request: Blob


class PlacementStarted(ExecutorRecord, frozen=True, kw_only=True):
    """The executor is about to send an order to the venue. `id` is its client order id and the `cause` of its fills."""

    order: Name
    """Id of the `OrderRequested` that it carries out, in whole or in part."""
    order_type: OrderType
    quantity: DecimalSize
    time_in_force: TimeInForce
    send_by: Time
    """It is not sent after this time."""
    limit_price: DecimalLevel | None = None
    trigger_price: DecimalLevel | None = None
    partner: Label = ""
    """Id of the other leg of an OCO order."""
    stop: Label = ""
    """Id of the stop order that is attached to this entry."""
    stop_price: DecimalLevel | None = None


class PlacementChanged(ExecutorRecord, frozen=True, kw_only=True):
    """The executor has learned more about a placement, or is about to cancel or amend it."""

    placement: Name
    status: PlacementStatus
    filled: DecimalSizeOrZero
    """Quantity that the venue reports as filled."""
    venue_order: Label = ""
    reason: Note = ""
    order: Label = ""
    """Id of the order that an amended stop carries out from now on."""
    quantity: DecimalSize | None = None
    """New quantity of an amended stop. Until the venue confirms it, the larger of the old and the new one."""
    trigger_price: DecimalLevel | None = None
    """New trigger of an amended stop."""


class OtherHoldingChanged(ExecutorRecord, frozen=True, kw_only=True):
    """The account's owner traded or transferred some of `key`. The book's position and cash stay as they are."""

    quantity: Decimal
    """Signed change of what the account holds besides the book's position."""
    reason: Literal["trade", "transfer", "action"]
    """With `action`, the executor has followed the split or the delisting that is its `cause`."""


class AccountReconciled(ExecutorRecord, frozen=True, kw_only=True):
    """Book and venue agree on an instrument. Written daily; trades before the first one are not the book's."""

    balance: Decimal | None = None
    """The account's balance in the book's currency, from which later balances are predicted."""
    other_holding: Decimal | None = None
    """Quantity in the account that is not the book's; null stands for the account's `other_holdings`."""


class DifferenceFound(ExecutorRecord, frozen=True, kw_only=True):
    """Book and venue disagree. The desk raises an alert."""

    about: DifferenceKind
    text: Note
    advice: Note
    """What the operator can do about it."""
    halts: bool = True
    """Whether the book opens nothing until an operator resumes it."""
