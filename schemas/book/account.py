"""A book's account at a real venue. A book without accounts trades on paper.

Books are shared and journaled, so an account contains no key, no address and no name of an environment variable.
"""

from __future__ import annotations

from typing import Annotated, Any, Literal

from msgspec import Meta
from msgspec.structs import replace

from quorum.schemas.book.settings import Capital, Count, Holding, Section, within

Word = Annotated[str, Meta(pattern=r"^[a-z0-9]{0,40}$(?!\n)", description="up to 40 lowercase letters and digits")]
"""Part of the name of an environment variable. Without underscores, two different accounts never share a name."""
Code = Annotated[str, Meta(pattern=r"^[ -~]{1,40}$(?!\n)", description="1 to 40 ASCII characters")]
"""Printable, because a NUL would start another field in IB's protocol."""


class IbContract(Section, frozen=True, kw_only=True):
    """A contract at Interactive Brokers."""

    type: Literal["future", "stock", "option", "future_option", "cfd"]
    """Type of the security."""
    symbol: Code
    """IB's symbol."""
    exchange: Code = "SMART"
    """IB's name of the exchange."""
    currency: Code = "USD"
    """Currency of the contract."""
    expiry: Annotated[str, Meta(pattern=r"^[0-9]{0,8}$(?!\n)", description="a date such as 202403 or 20240315")] = ""
    """Month of a future, as quoted text such as `"202512"`."""
    con_id: Annotated[int, within(0, 2**31 - 1)] = 0
    """IB's number of the contract, if the other settings match several, as for an option."""

    @property
    def arguments(self) -> dict[str, Any]:
        """The contract under the names of IB's API."""
        types = {"future": "FUT", "stock": "STK", "option": "OPT", "future_option": "FOP", "cfd": "CFD"}
        return {
            "secType": types[self.type],
            "symbol": self.symbol,
            "exchange": self.exchange,
            "currency": self.currency,
            "lastTradeDateOrContractMonth": self.expiry,
            "conId": self.con_id,
        }


class Account(Section, frozen=True, kw_only=True):
    """Where orders go, and the limits that the executor enforces whatever the desk requests. Exits always pass.

    Amounts are in the book's currency. The executor reads them from its own file; a topic can only lower them.
    """

    kind: Literal["ccxt", "ib", "metatrader", "own"] = "ccxt"
    """How the venue is reached. With `own`, your own executor trades there and must enforce the limits itself."""
    exchange: Word = ""
    """For kind `ccxt`: its id of the exchange, such as `binance` or `binanceusdm`."""
    profile: Word = ""
    """Name that tells several accounts at one exchange apart. Each has its own keys."""
    testnet: bool = False
    """Trade play money at the venue's testnet, demo or paper account. It has its own keys."""
    auctions: bool | None = None
    """Send trades at the open or the close to the exchange's auctions, for US stocks at Alpaca and IB. Otherwise they
    are ordinary orders, sent at the open or 30 s before the close. By default it is on at IB and off at Alpaca, where
    it needs the Elite Smart Router."""
    max_order_notional: Capital
    """Maximum notional of an entry, in the book's currency."""
    max_position_notional: Capital
    """Maximum notional of the position in one instrument, in the book's currency."""
    max_orders_per_day: Count
    """Maximum number of entries per UTC day."""
    max_daily_loss: Capital
    """Loss since midnight UTC after which entries are rejected, in the book's currency."""
    other_holdings: dict[str, Holding] = {}
    """Largest quantity that the account may already hold when the book starts, by instrument. It never becomes the
    book's."""
    contracts: dict[str, IbContract] = {}
    """For kind `ib`: the contract of each instrument."""

    @property
    def name(self) -> str:
        """Identifies the account among those of all books: `binance`, `binance_savings`, `okx_testnet`, `ib`."""
        venue = self.exchange if self.kind == "ccxt" else self.kind
        return "_".join(filter(None, (venue, self.profile, "testnet" if self.testnet else "")))

    @property
    def uses_auctions(self) -> bool:
        """Whether orders go to the auctions of a venue that has them."""
        return self.exchange != "alpaca" if self.auctions is None else self.auctions

    def tightened(self, other: Account) -> Account:
        """Return this account with the lower of both accounts' limits."""
        limits = (name for name in self.__struct_fields__ if name.startswith("max_"))
        return replace(self, **{name: min(getattr(self, name), getattr(other, name)) for name in limits})
