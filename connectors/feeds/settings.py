"""Typed content of a feeds.yaml: named feeds, each with the settings of its kind.

The file contains no secrets. Settings that end in `_env` name the environment variable with the secret, and
`connectors.keys` decides to which hosts it may be sent.
"""

from collections.abc import Mapping
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta, Struct

from quorum.files.strict_yaml import InvalidFileError, read_yaml
from quorum.runtime.environment import VARIABLES
from quorum.schemas.book.account import IbContract
from quorum.schemas.book.book import Source
from quorum.schemas.book.settings import VARIABLE_NAME, Variable
from quorum.schemas.errors import FeedError
from quorum.schemas.fields import MAX_LEVELS, MAX_NAME_CHARS, UNPRINTABLE_IN_NAME
from quorum.schemas.zones import zone_of

Seconds = Annotated[float, Meta(gt=0, le=86_400)]
BackfillSeconds = Annotated[float, Meta(ge=0, le=1e9)]
Name = Annotated[str, Meta(min_length=1, max_length=MAX_NAME_CHARS, pattern=f"^[^{UNPRINTABLE_IN_NAME[1:-1]}]+$")]
RequiredVariable = Annotated[Variable, Meta(min_length=1)]


class FeedSettings(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, tag_field="kind"):
    """Settings shared by all kinds of feed."""

    stale_s: Annotated[float, Meta(ge=0, le=86_400)] = 0.0
    """Silence of the source after which the feed counts as stale and reconnects, in seconds; 0 disables it."""


class ExchangeFeed(FeedSettings, frozen=True, kw_only=True, tag="exchange"):
    """Market data of an exchange, through ccxt."""

    stale_s: Annotated[float, Meta(ge=0, le=86_400)] = 60.0
    exchange: Name
    """ccxt's id of the exchange: binance, binanceusdm, coinbase, kraken, ..."""
    symbols: Annotated[tuple[Name, ...], Meta(min_length=1)]
    """ccxt's symbols: BTC/USDT, or BTC/USDT:USDT for a perpetual."""
    keys: dict[Name, Name] = {}
    """Event key by symbol; the default is `SYMBOL@EXCHANGE`."""
    publish: Annotated[tuple[Literal["trades", "quotes", "bars", "funding"], ...], Meta(min_length=1)] = ("trades",)
    """What the feed publishes for each symbol."""
    interval: Name = "1m"
    """Length of the bars. If the exchange has no such candles, the feed joins shorter ones."""
    quote_every_s: Annotated[float, Meta(ge=0, le=86_400)] = 0.0
    """Seconds between two quotes of a symbol; the newest is published. 0 publishes every change."""
    depth: Annotated[int, Meta(ge=1, le=MAX_LEVELS)] = 1
    """Most levels of each side of the order book that a quote carries."""
    transport: Literal["websocket", "rest"] = "websocket"
    """Whether the exchange pushes its data, or the feed polls for it."""
    poll_s: Seconds = 5.0
    """Seconds between two REST polls."""
    backfill_s: BackfillSeconds = 3600.0
    """Longest gap that is repaired, in seconds. Use `quorum data download` for older data."""
    sandbox: bool = False
    """Use the exchange's test network."""
    urls: dict[str, str] = {}
    """Replacements for the beginnings of the exchange's addresses, for example by your own gateway."""
    options: dict[str, Any] = {}
    """ccxt's `options`."""
    api_key_env: Variable = ""
    """Variable with the API key, for an exchange that requires one for market data."""
    secret_env: Variable = ""
    """Variable with the secret of that key."""

    def __post_init__(self) -> None:
        """Refuse depth that nothing would carry."""
        if self.depth > 1 and "quotes" not in self.publish:
            raise ValueError("depth comes with quotes; add them to `publish`")

    @property
    def has_stocks(self) -> bool:
        """Whether the symbols are stocks. At Alpaca, `options: {stocks: iex}` chooses them instead of its coins."""
        return self.exchange == "yahoo" or (self.exchange == "alpaca" and "stocks" in self.options)

    @property
    def key_by_symbol(self) -> dict[str, str]:
        """The event key of every symbol."""
        return {symbol: self.keys.get(symbol, f"{symbol}@{self.exchange}") for symbol in self.symbols}


Word = Annotated[str, Meta(min_length=1, max_length=100, pattern=r"^[^\s\"\x00-\x1f\x7f]+( [^\s\"\x00-\x1f\x7f]+)*$")]
Words = Annotated[tuple[Word, ...], Meta(min_length=1, max_length=100)]


def _require_stale_after_poll(stale_s: float, poll_s: float) -> None:
    if 0 < stale_s <= poll_s:
        raise ValueError("stale_s must be longer than poll_s, because nothing arrives between polls")


class TextFeed(FeedSettings, frozen=True, kw_only=True):
    """Settings shared by all text sources."""

    keys: Annotated[dict[Name, Words], Meta(min_length=1, max_length=1_000)]
    """Words or phrases by event key. A text belongs to a key if it contains at least one of them."""


X_USD_PER_POST = Decimal("0.005")


class XFeed(TextFeed, frozen=True, kw_only=True, tag="x"):
    """Posts from X's API v2: filtered stream, and recent search for missed posts."""

    stale_s: Annotated[float, Meta(gt=0, le=86_400)] = 25.0
    """Seconds of silence after which the feed reconnects. X sends a keep-alive at least every 20 s."""
    bearer_token_env: RequiredVariable = "X_BEARER_TOKEN"  # noqa: S105 - the variable's name, not the secret
    """Variable with the bearer token of your X app."""
    query: Annotated[str, Meta(max_length=400)] = "-is:retweet"
    """Added to the words in each rule, in X's query language."""
    repair_pages: Annotated[int, Meta(ge=1, le=100)] = 20
    """Maximum number of pages of 100 posts requested per key to repair a gap."""
    per_day_usd: Decimal | None = None
    """Maximum spending per UTC day, in USD. X bills each post. Without this, the feed needs a yes, for $10 a day."""
    url: Name = "https://api.x.com"
    """Address of the API."""

    def __post_init__(self) -> None:
        """Refuse a cap that is no amount."""
        if self.per_day_usd is not None and not (self.per_day_usd.is_finite() and 0 <= self.per_day_usd <= 10**9):
            raise ValueError("per_day_usd must be an amount from 0 to 1e9")


class NewsApiFeed(TextFeed, frozen=True, kw_only=True, tag="newsapi"):
    """Articles from NewsAPI."""

    api_key_env: RequiredVariable = "NEWSAPI_KEY"
    """Variable with the API key."""
    endpoint: Literal["everything", "top-headlines"] = "everything"
    """Whether to search all articles, or only the top headlines."""
    language: Annotated[str, Meta(pattern="^([a-z]{2})?$")] = ""
    """Two-letter language code, such as `en`; empty for no filter. It is only for the endpoint `everything`."""
    country: Annotated[str, Meta(pattern="^([a-z]{2})?$")] = ""
    """Two-letter country code, such as `us`; empty for no filter. Like `category`, it is only for top-headlines."""
    category: Annotated[str, Meta(pattern="^[a-z]*$")] = ""
    """NewsAPI's category, such as `business`; empty for no filter."""
    sources: Annotated[tuple[Name, ...], Meta(max_length=20)] = ()
    """NewsAPI's ids of publishers."""
    poll_s: Seconds = 900.0
    """Seconds between two polls. The default makes 96 requests a day; a developer key has 100."""
    max_pages: Annotated[int, Meta(ge=1, le=100)] = 1
    """Maximum number of pages of 100 articles per poll. Each page is one request."""
    backfill_s: Annotated[float, Meta(ge=0, le=28 * 86_400)] = 172_800.0
    """How far back each poll searches, in seconds. A developer key finds articles a day late."""
    url: Name = "https://newsapi.org"
    """Address of the API."""

    def __post_init__(self) -> None:
        """Reject combinations that NewsAPI would refuse at every poll."""
        _require_stale_after_poll(self.stale_s, self.poll_s)
        if self.endpoint == "everything" and (self.country or self.category):
            raise ValueError("country and category require `endpoint: top-headlines`")
        if self.endpoint == "top-headlines" and self.language:
            raise ValueError("language requires `endpoint: everything`; set country instead")
        if self.endpoint == "top-headlines" and not (self.country or self.category or self.sources):
            raise ValueError("top-headlines needs a country, a category or sources")
        if self.sources and (self.country or self.category):
            raise ValueError("set sources, or country and category, but not both")


class RssFeed(TextFeed, frozen=True, kw_only=True, tag="rss"):
    """Entries of an RSS or Atom feed."""

    url: Name
    """Address of the feed."""
    source: Annotated[str, Meta(max_length=MAX_NAME_CHARS)] = ""
    """Publisher of the entries; the default is the feed's own title."""
    poll_s: Seconds = 300.0
    """Seconds between two polls."""
    authorization_env: Variable = ""
    """Variable with the value of the `Authorization` header, for feeds that require one."""

    def __post_init__(self) -> None:
        """Reject a `stale_s` that is not longer than `poll_s`."""
        _require_stale_after_poll(self.stale_s, self.poll_s)


class FilesFeed(FeedSettings, frozen=True, kw_only=True, tag="files"):
    """Lines that another program appends to a file or to the files of a folder."""

    path: Name
    """The file or folder to follow."""
    publish: Literal["tweets", "news"] = "news"
    """Whether the lines are tweets or news."""
    keys: dict[Name, Words] = {}
    """Words by event key, as in other text feeds. If empty, `key` gives each row's key, or else the file does."""
    key: Annotated[str, Meta(max_length=MAX_NAME_CHARS)] = ""
    """Event key of every row."""
    source: Annotated[str, Meta(max_length=MAX_NAME_CHARS)] = ""
    """Author or publisher of rows that name none."""
    map: dict[Name, Name] = {}
    """Our column names to the file's, as in `--map` of an import."""
    tz: str = ""
    """Time zone of the times that state none, as in `--tz` of an import."""
    time_format: str = ""
    """Format of unusual or ambiguous times, as in `--time-format` of an import."""
    encoding: str = ""
    """Character encoding, as in `--encoding` of an import."""
    polling: bool = False
    """Poll for changes instead of waiting for notifications, which network file systems do not send."""

    def __post_init__(self) -> None:
        """Reject settings that name both `keys` and `key`."""
        if self.keys and self.key:
            raise ValueError("set keys or key, not both")


class WebhookFeed(FeedSettings, frozen=True, kw_only=True, tag="webhook"):
    """Signed requests from other programs. Only the types and keys named here are accepted."""

    publish: Annotated[tuple[Literal["news", "tweets", "trades", "quotes", "bars"], ...], Meta(min_length=1)] = (
        "news",
    )
    """The types of event that are accepted."""
    keys: Annotated[dict[Name, Words], Meta(max_length=1_000)] = {}
    """Words by event key, as in other text feeds."""
    instruments: Annotated[tuple[Name, ...], Meta(max_length=1_000)] = ()
    """Keys for which prices are accepted."""
    host: Name = "127.0.0.1"
    """Address on which the feed listens."""
    port: Annotated[int, Meta(ge=0, le=65_535)] = 8_090
    """Port on which the feed listens."""
    path: Annotated[str, Meta(pattern="^/[A-Za-z0-9/_-]*$", max_length=200)] = "/"
    """Path of the URL to which senders post."""
    secret_env: Annotated[str, Meta(pattern="^QUORUM_WEBHOOK_[A-Z0-9_]{1,100}$")] = "QUORUM_WEBHOOK_SECRET"  # noqa: S105 - the variable's name, not the secret
    """Variable with the signing secret. Others are not allowed: the file's author could guess the value of some and
    sign with it.
    """
    source: Annotated[str, Meta(max_length=MAX_NAME_CHARS)] = ""
    """Publisher of texts that name none."""
    tz: str = ""
    """Time zone of a `published_at` that states none, such as `UTC`. If empty, it is New York's, as in a file."""
    tolerance_s: Annotated[float, Meta(gt=0, le=3_600)] = 300.0
    """Maximum difference between the sender's clock and ours, in seconds."""
    max_body_bytes: Annotated[int, Meta(ge=1_000, le=10_000_000)] = 1_000_000
    """Size of the largest request that is accepted."""

    def __post_init__(self) -> None:
        """Reject event types without keys, keys without event types, and an unknown zone."""
        zone_of(self.tz or "UTC")
        texts = bool({"news", "tweets"} & {*self.publish})
        prices = bool({"trades", "quotes", "bars"} & {*self.publish})
        if texts != bool(self.keys):
            raise ValueError("news and tweets in `publish` require `keys`, and `keys` requires one of them")
        if prices != bool(self.instruments):
            raise ValueError(
                "trades, quotes and bars in `publish` require `instruments`, and `instruments` requires one of them"
            )


class IbFeed(FeedSettings, frozen=True, kw_only=True, tag="ib"):
    """Bars and quotes of Interactive Brokers, through TWS or IB Gateway."""

    host: Name = "127.0.0.1"
    """Address of TWS or IB Gateway."""
    port: Annotated[int, Meta(ge=1, le=65535)] = 7497
    """Its API port. TWS uses 7496 live and 7497 on paper, and the gateway 4001 and 4002."""
    client_id: Annotated[int, Meta(ge=0, le=2**31 - 1)] = 71
    """The API client id, which must be unique among the programs connected to the same TWS."""
    contracts: Annotated[dict[Name, IbContract], Meta(min_length=1)]
    """Contract by event key, with the same settings as the `contracts` of a book's account."""
    publish: Annotated[tuple[Literal["bars", "quotes"], ...], Meta(min_length=1)] = ("bars",)
    """What the feed publishes for each contract."""
    interval: Name = "1m"
    """Length of the bars."""
    backfill_s: BackfillSeconds = 3600.0
    """Longest gap that is repaired, in seconds."""


class ActionsFeed(FeedSettings, frozen=True, kw_only=True, tag="actions"):
    """Corporate actions from a file, for stocks whose feed has none. Each is published when its ex-date begins."""

    path: Name
    """The file of corporate actions, in the format of an import."""
    instrument: Name
    """Event key, as in `--instrument` of an import: `{symbol}/USD@ib`."""
    tz: Name
    """Time zone of the exchange."""


class SourceFeed(FeedSettings, frozen=True, kw_only=True, tag="source"):
    """What one of the sources that a book can `follow` publishes about one instrument from now on."""

    source: Source
    """The service to poll."""
    instrument: Name
    """Event key, such as `NVDA/USD@alpaca`. Its base is the ticker."""
    name: Annotated[str, Meta(max_length=100)] = ""
    """Name of the company or coin, for which GDELT searches."""
    aliases: tuple[Name, ...] | None = None
    """Its other names, as in a book's instrument."""
    is_coin: bool = False
    """Whether the instrument is a coin, and not a stock."""
    poll_s: Annotated[float, Meta(ge=1, le=86_400)] = 300.0
    """Seconds between two polls."""
    backfill_s: Annotated[float, Meta(ge=0, le=28 * 86_400)] = 86_400.0
    """How far back the first poll searches for texts, in seconds."""

    def __post_init__(self) -> None:
        """Reject a `stale_s` that is not longer than `poll_s`."""
        _require_stale_after_poll(self.stale_s, self.poll_s)


class FollowedSources(FeedSettings, frozen=True, kw_only=True, tag="sources"):
    """Several sources that are polled together, each for its newest page. A book's `follow` implies such a feed."""

    sources: Annotated[tuple[SourceFeed, ...], Meta(min_length=1)]
    """Each item has the settings of a feed of the kind `source`."""


Kind = (
    SourceFeed
    | FollowedSources
    | ActionsFeed
    | ExchangeFeed
    | IbFeed
    | XFeed
    | NewsApiFeed
    | RssFeed
    | FilesFeed
    | WebhookFeed
)


class _File(Struct, frozen=True, forbid_unknown_fields=True):
    feeds: dict[Name, Any]


def load_feeds(path: Path) -> dict[str, Kind]:
    """Read a feeds.yaml. Raises FeedError with file, feed, setting and reason in one sentence."""
    where = str(path)
    feeds = {}
    try:
        for name, value in msgspec.convert(read_yaml(path), _File).feeds.items():
            where = f"{path}: feed {name}"
            feeds[name] = msgspec.convert(value, Kind)
    except OSError as error:
        raise FeedError(f"{path}: cannot be read: {error.strerror or error}") from None
    except (InvalidFileError, msgspec.ValidationError) as error:
        reason = str(error).replace(f"`str` matching regex {VARIABLE_NAME.pattern!r}", str(VARIABLE_NAME.description))
        raise FeedError(f"{where}: {reason}") from None
    return feeds


def secrets_of(settings: Kind, environment: Mapping[str, str] = VARIABLES) -> list[str]:
    """Return the secrets that a feed's settings refer to, so that they can be kept out of logs."""
    variables = [getattr(settings, name) for name in settings.__struct_fields__ if name.endswith("_env")]
    return [environment[variable] for variable in variables if environment.get(variable)]
