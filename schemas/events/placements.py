"""What the executor of a real account records besides its answers to orders. `key` is the instrument.

These events share the topic `fills` with the answers, so a restart reads all of them in the order of writing.
"""

from decimal import Decimal
from typing import Literal

from quorum.schemas.events.execution import ExecutorRecord, OrderType, TimeInForce
from quorum.schemas.fields import (
    Blob,
    DecimalChange,
    DecimalLevel,
    DecimalSize,
    DecimalSizeOrZero,
    Label,
    Name,
    Note,
    Time,
)

PlacementStatus = Literal["sent", "open", "canceling", "ending", "missing", "ended", "refused", "lost"]
DifferenceKind = Literal["position", "balance", "order", "trades", "fee", "stop", "market", "forgery"]


class RequestCopied(ExecutorRecord, frozen=True, kw_only=True):
    """The executor's backup of a record from the topic `orders`, in case that topic loses it.

    `cause` is the id of the original.
    """

    request: Blob
    """The copied record."""


class PlacementStarted(ExecutorRecord, frozen=True, kw_only=True):
    """The executor is about to send an order to the venue.

    Each order that is actually sent is called a placement, and one `OrderRequested` may need several. `id` is the
    placement's client order id, and becomes the `cause` of its fills.
    """

    order: Name
    """Id of the `OrderRequested` that this placement carries out, in whole or in part."""
    order_type: OrderType
    """Type of the order."""
    quantity: DecimalSize
    """Quantity that is sent to the venue."""
    time_in_force: TimeInForce
    """`gtc` is good till canceled, and `ioc` immediate or cancel. `post_only` never takes liquidity. With `open` or
    `close`, the order trades only in that auction."""
    send_by: Time
    """Latest time at which the executor may send the order."""
    limit_price: DecimalLevel | None = None
    """Worst price at which the order may fill; null if it has no limit."""
    trigger_price: DecimalLevel | None = None
    """Price that triggers a stop or take-profit order."""
    partner: Label = ""
    """Id of the other leg, if this is part of a one-cancels-the-other (OCO) order."""
    stop: Label = ""
    """Id of the stop order that is attached to this entry."""
    stop_price: DecimalLevel | None = None
    """Trigger price of the attached stop order."""


class PlacementChanged(ExecutorRecord, frozen=True, kw_only=True):
    """The status of an order at the venue has changed, or the executor is about to cancel or amend the order."""

    placement: Name
    """Id of the `PlacementStarted`."""
    status: PlacementStatus
    """The order's status. `ending` means that the venue has ended the order, but its trades have not all been read.
    `missing` means that the venue does not list the order, and `lost` that it is still missing after the account's
    trades were read."""
    filled: DecimalSizeOrZero
    """Quantity that the venue reports as filled."""
    venue_order: Label = ""
    """The venue's own id of the order; empty if it is not known."""
    reason: Note = ""
    """Explanation of the change, if there is one."""
    order: Label = ""
    """If a stop was amended: the id of the `OrderRequested` that it carries out from now on."""
    quantity: DecimalSize | None = None
    """New quantity of an amended stop. Until the venue confirms the amendment, this is the larger of the old and the
    new quantity."""
    trigger_price: DecimalLevel | None = None
    """New trigger of an amended stop."""


class OtherHoldingChanged(ExecutorRecord, frozen=True, kw_only=True):
    """The account's owner traded or transferred the instrument `key` outside Quorum.

    The book's position and cash do not change.
    """

    quantity: Decimal
    """Signed change of the quantity that the account holds in addition to the book's position."""
    reason: Literal["trade", "transfer", "action"]
    """What changed the holding. `action` means a split or a delisting, and `cause` is then that corporate action."""


class AccountReconciled(ExecutorRecord, frozen=True, kw_only=True):
    """The book's records of the instrument `key` match the venue's.

    The executor writes this event daily. Trades in the account before the first such event do not belong to the book.
    """

    balance: Decimal | None = None
    """The account's balance in the book's currency. It is the baseline against which later balances are checked."""
    other_holding: Decimal | None = None
    """Quantity in the account that does not belong to the book. Null means the quantity in the account's setting
    `other_holdings`."""


class DifferenceFound(ExecutorRecord, frozen=True, kw_only=True):
    """The book's records and the venue's do not match, or may not. The book raises an alert."""

    about: DifferenceKind
    """What does not match."""
    text: Note
    """Description of the mismatch."""
    advice: Note
    """What the operator can do about it."""
    halts: bool = True
    """Whether the book opens nothing until an operator resumes it."""
    unbooked: DecimalChange | None = None
    """For a refused fill, whose id is `cause`: its quantity, negative for a sale; null if that cannot be read."""
