"""A book's account at a real venue. A book without accounts trades on paper.

Books are shared and journaled, so an account contains no key, no address and no name of an environment variable.
"""

from typing import Annotated, Any, Literal

from msgspec import Meta
from msgspec.structs import replace

from quorum.schemas.book.settings import Capital, Count, Holding, Section, within

Word = Annotated[str, Meta(pattern=r"^[a-z0-9]{0,40}$(?!\n)", description="up to 40 lowercase letters and digits")]
"""Part of the name of an environment variable. Without underscores, two different accounts never share a name."""
Code = Annotated[str, Meta(pattern=r"^[ -~]{1,40}$(?!\n)", description="1 to 40 ASCII characters")]
"""Printable, because a NUL would start another field in IB's protocol."""


class IbContract(Section, frozen=True, kw_only=True):
    """Tells Interactive Brokers (IB) which contract an instrument stands for."""

    type: Literal["future", "stock", "option", "future_option", "cfd"]
    """Type of the security."""
    symbol: Code
    """The symbol that IB uses, such as `ES` or `AAPL`."""
    exchange: Code = "SMART"
    """The exchange as IB names it, such as `CME`. `SMART` lets IB route the order."""
    currency: Code = "USD"
    """Currency of the contract."""
    expiry: Annotated[str, Meta(pattern=r"^[0-9]{0,8}$(?!\n)", description="a date such as 202403 or 20240315")] = ""
    """Contract month or last trading day, as quoted text such as `"202512"`. Leave it empty for a stock."""
    con_id: Annotated[int, within(0, 2**31 - 1)] = 0
    """IB's contract id (`conId`). Set it if the other settings match several contracts, as for an option. 0 means not
    set."""

    @property
    def arguments(self) -> dict[str, Any]:
        """The contract's details under the field names of Interactive Brokers' API, such as `secType` and `conId`."""
        types = {"future": "FUT", "stock": "STK", "option": "OPT", "future_option": "FOP", "cfd": "CFD"}
        return {
            "secType": types[self.type],
            "symbol": self.symbol,
            "exchange": self.exchange,
            "currency": self.currency,
            "lastTradeDateOrContractMonth": self.expiry,
            "conId": self.con_id,
        }


class AccountSettings(Section, frozen=True, kw_only=True):
    """An account at an exchange or a broker, and the hard limits on what may be sent to it.

    The executor, which is the process that sends orders to the venue, enforces these limits independently of the
    section `risk`. They never block an exit. The executor reads them from its own copy of the book's file, so a change
    that arrives through Kafka can lower a limit but not raise it.
    """

    kind: Literal["ccxt", "ib", "metatrader", "own"] = "ccxt"
    """How orders reach the venue. `ccxt` uses the ccxt library, `ib` Interactive Brokers, and `metatrader` the
    MetaTrader bridge. With `own`, a program of yours places the orders and must enforce the limits itself."""
    exchange: Word = ""
    """For kind `ccxt`: ccxt's id of the exchange, such as `binance` or `binanceusdm`."""
    profile: Word = ""
    """Name that distinguishes several accounts at one exchange, such as `savings`. Each profile has its own API keys.
    Leave it empty if you have one account there."""
    testnet: bool = False
    """Trade play money at the venue's testnet, demo or paper account. Such an account needs its own API keys."""
    auctions: bool | None = None
    """Use the exchange's opening and closing auctions for trades at the open or the close. This applies to US stocks at
    Alpaca and Interactive Brokers (IB). With false, such trades are ordinary orders, sent at the open or 30 seconds
    before the close. Null means true at IB and false at Alpaca, where auctions need the Elite Smart Router."""
    max_order_notional: Capital
    """Maximum notional of one entry order, in the book's currency."""
    max_position_notional: Capital
    """Maximum notional of the position in one instrument, in the book's currency."""
    max_orders_per_day: Count
    """Maximum number of entries per UTC day."""
    max_daily_loss: Capital
    """Loss since midnight UTC after which entries are rejected, in the book's currency."""
    other_holdings: dict[str, Holding] = {}
    """Largest quantity that the account may already hold when the book starts, by instrument. For example,
    `{BTC/USDT@binance: 0.5}` allows for half a bitcoin of your own. The book never counts it as its position."""
    contracts: dict[str, IbContract] = {}
    """For kind `ib`: the Interactive Brokers contract of each instrument, by the instrument's id."""

    @property
    def name(self) -> str:
        """Identifies the account among those of all books: `binance`, `binance_savings`, `okx_testnet`, `ib`."""
        venue = self.exchange if self.kind == "ccxt" else self.kind
        return "_".join(filter(None, (venue, self.profile, "testnet" if self.testnet else "")))

    @property
    def uses_auctions(self) -> bool:
        """Whether trades at the open or the close use the exchange's auctions. The default is yes, except at Alpaca."""
        return self.exchange != "alpaca" if self.auctions is None else self.auctions

    def tightened(self, other: AccountSettings) -> AccountSettings:
        """Return this account with the lower of both accounts' limits."""
        limits = (name for name in self.__struct_fields__ if name.startswith("max_"))
        return replace(self, **{name: min(getattr(self, name), getattr(other, name)) for name in limits})
