"""Writes the book that trades on from a folder of `quorum ask`: on paper, or in an account at a venue."""

import os
from collections.abc import Callable, Mapping, Sequence
from decimal import ROUND_UP, Decimal
from itertools import starmap
from pathlib import Path
from typing import Any, NamedTuple

from quorum.agents.desk import Desk
from quorum.books.daily_job import up_to_date
from quorum.books.files import build_book, written_settings
from quorum.connectors.sources.spelling import exchange_symbol
from quorum.display.choices import one_of
from quorum.importers.downloads.ticker import Ticker, parse_ticker
from quorum.ledger.money import floor_to_step, level_on_tick, plain
from quorum.ledger.position import sign
from quorum.morning.account import UserAccount
from quorum.morning.book import AskFolder, positions_in
from quorum.morning.inputs import ArchiveInputs
from quorum.morning.plans import EarlierMornings, plans_of
from quorum.morning.session import STATE, ask_session
from quorum.schemas.book.book import Book
from quorum.schemas.book.origins import as_stated, entry, with_origins
from quorum.schemas.book.parse import with_values
from quorum.schemas.book.real_money import unstated_settings
from quorum.schemas.book.required_limits import rare_move_pct, suggested_limits
from quorum.schemas.currencies import currency_of, money_of
from quorum.schemas.errors import BookError
from quorum.schemas.events.accounting import VOTE_NAME

Settings = dict[str, Any]
ALPACA = "alpaca"
US_STOCK = {"lot_size": 1, "tick_size": 0.01, "calendar": "XNYS"}
"""Alpaca's adapter trades whole shares, in cents and during the NYSE's hours."""
CONFIRM_WITHIN_S = 3_600
"""The models vote a quarter of an hour before the open, when nobody is waiting for the phone."""


class Choice(NamedTuple):
    """The options of `quorum new --from FOLDER`, as they were typed."""

    rows: Sequence[str]
    keeps_rivals: bool
    venue: str
    held: Sequence[str]
    cash: str


class NewBook(NamedTuple):
    """The settings of the new book, and a sentence on each thing that it does not take along."""

    settings: Settings
    remarks: list[str]


DownloadCoins = Callable[[list[str]], tuple[str, list[str]]]
"""Downloads the prices and the lots of some tickers. Returns the archive as the book names it, and their ids."""


def successor_of(path: Path, file: Path, name: str, choice: Choice, now: int, download: DownloadCoins) -> NewBook:
    """Return the book `name` in `file` that continues the folder at `path`. Raises QuorumError."""
    if not (path / STATE).is_dir():
        raise BookError(f"--from {path}: is no folder of `quorum ask`; name one, or add --ticker to begin on a date")
    if path.resolve() in file.resolve().parents:
        raise BookError(f"{file}: `quorum ask` rewrites the files in {path}; write the book beside that folder")
    folder = AskFolder(path, now)
    folder.choose_holdings(choice.held, choice.cash)
    asked = folder.book()
    if choice.venue and asked.holdings.cash is None:
        raise BookError("real money is not sized by an assumed account; add --cash with your cash beside what you hold")

    settings: Settings = _seen_from(file, path, up_to_date(written_settings(folder.file))) | {"name": name}
    settings["replay"] = settings["replay"] | {"cassette": f"cassettes/{name}"}
    settings = _with_voters(settings, choice)
    with ask_session(path, folder.name) as session:
        desk = session.desk
        positions = positions_in(asked)
        if desk is None or not all(each in desk.instruments for each in positions):
            raise BookError(f"{path}: has no prices of all that you hold; run `quorum ask` with these holdings first")
        plans = plans_of(desk, positions, EarlierMornings(session.journal), ArchiveInputs(folder.archive, now))
    account = UserAccount(desk, positions, asked.holdings.cash, plans)

    # What the user holds is traded too, even if the daily job does not ask about it.
    entries = {each["id"]: each for each in settings["instruments"]}
    for held in (each for each in plans if not entries.get(each, {"traded": False}).get("traded", True)):
        entries[held] = {"id": held, "name": desk.instruments[held].spec.name, "shortable": False}
    settings["instruments"] = [*entries.values()]

    remarks: list[str] = []
    ids = dict(zip(entries, entries, strict=True))
    if choice.venue:
        settings, ids = _at_venue(settings, choice.venue, download, remarks)
    settings = _with_holdings(settings, file, desk, account, ids, remarks)
    if asked.holdings.cash is not None:
        settings = as_stated(settings, ["cash"])
    if choice.venue:
        in_account = {ids[name]: positions[name].quantity for name in plans if name in ids}
        settings = _with_account(settings, file, choice.venue, in_account)
    return NewBook(settings, remarks)


def _seen_from(file: Path, folder: Path, written: Settings) -> Settings:
    """Return a folder's settings with the paths that lead to its files from the new book."""

    def moved(section: Mapping[str, Any], *names: str) -> Settings:
        paths = {name: folder / section[name] for name in names if isinstance(section.get(name), str)}
        found = {name: path for name, path in paths.items() if path.exists()}  # the rest are names, as of a prompt
        return {**section} | {name: Path(os.path.relpath(path, file.parent)).as_posix() for name, path in found.items()}

    settings = moved(written | {"continues": "."}, "archive", "continues")
    settings["models"] = {name: moved(each, "prompt", "code", "weights") for name, each in written["models"].items()}
    settings["analysts"] = moved(written["analysts"], "prompt")
    if written.get("documents"):
        settings["documents"] = moved(written["documents"], "library")
    return settings


def _with_voters(settings: Settings, choice: Choice) -> Settings:
    """Let the chosen rows vote. The others of the daily job answer in shadow, or leave the book."""
    models = settings["models"]
    job = settings["analysts"]["models"]
    rows = [one_of([*models, VOTE_NAME], row, "row") for row in choice.rows or [VOTE_NAME]]
    voters = list(dict.fromkeys(name for row in rows for name in (job if row == VOTE_NAME else [row])))
    rivals = [name for name in job if name not in voters and choice.keeps_rivals]
    if choice.keeps_rivals and not rivals:
        raise BookError("--shadow: every model of the daily job would vote; choose the voters with --model")

    asked = [*voters, *rivals, settings["analysts"].get("screen")]
    kept = {name: each for name, each in models.items() if name in asked}
    kept |= {used: models[used] for each in [*kept.values()] for used in each.get("uses", ())}
    settings = settings | {"models": kept, "analysts": settings["analysts"] | {"models": voters}}

    if sorted(voters) != sorted(job):
        consensus = {name: value for name, value in settings.get("consensus", {}).items() if name != "fallback"}
        settings["consensus"] = consensus | {"agree": len(voters) // 2 + 1}
    if rivals:
        settings["rollout"] = {"candidates": [{"model": name, "replaces": voters[0]} for name in rivals]}

    # A limit that Quorum wrote would count as the user's consent, so a rival only gets the entry that it needs.
    budget = settings.get("budget", {})
    caps: Settings = {name: {} for name in rivals}
    caps |= {name: each for name, each in budget.get("models", {}).items() if name in kept}
    if caps or "models" in budget:
        settings["budget"] = budget | {"models": caps}
    return settings


def _at_venue(
    settings: Settings, venue: str, download: DownloadCoins, remarks: list[str]
) -> tuple[Settings, dict[str, str]]:
    """Return the settings with the instruments that a venue has, and their new ids by the old ones."""
    entries = {each["id"]: each for each in settings["instruments"]}
    tickers = {name: parse_ticker(name) for name in entries}
    listed = {name: each for name, each in tickers.items() if (each.is_us_stock if venue == ALPACA else each.is_coin)}
    traded = [name for name, each in entries.items() if each.get("traded", True)]
    if not listed.keys() & traded:
        raise BookError(f"--venue {venue}: trades none of the job's symbols; alpaca has US stocks, and exchanges coins")
    if left_out := [tickers[name].base for name in traded if name not in listed]:
        remarks.append(f"{venue} does not trade {', '.join(left_out)}, so the book leaves that out")

    settings = dict(settings)
    if venue == ALPACA:
        ids = {name: f"{exchange_symbol(each.base)}@{ALPACA}" for name, each in listed.items()}
        settings["instruments"] = [entries[name] | US_STOCK for name in ids]
        del settings["archive"], settings["replay"]  # its prices are under the other ids
    else:
        settings["archive"], found = download([_pair_at(each, venue) for each in listed.values()])
        ids = dict(zip(listed, found, strict=True))
        settings["instruments"] = [entries[name] for name in ids]

    quote = currency_of(next(ids[name] for name in traded if name in ids)) or "USD"
    if money_of(quote) != money_of(settings["currency"]):
        raise BookError(f"--venue {venue}: trades in {quote}, and the folder's cash is in {settings['currency']}")
    return _renamed(settings | {"currency": quote}, ids), ids


def _pair_at(coin: Ticker, venue: str) -> str:
    """Return a coin's ticker at an exchange. These have their markets in dollars as USDT."""
    has_tether = coin.quote == "USD" and venue in ("binance", "bybit", "okx")
    return f"{coin.base}/{'USDT' if has_tether else coin.quote}@{venue}"


def _renamed(value: Any, ids: Mapping[str, str]) -> Any:  # noqa: ANN401 - any value of a book's file
    """Return a setting with the new id wherever it names an instrument, as in a group or a limit."""
    if isinstance(value, dict):
        return {ids.get(name, name): _renamed(each, ids) for name, each in value.items()}
    if isinstance(value, list):
        return [_renamed(each, ids) for each in value]
    return ids.get(value, value) if isinstance(value, str) else value


def _with_holdings(
    settings: Settings, file: Path, desk: Desk, account: UserAccount, ids: Mapping[str, str], remarks: list[str]
) -> Settings:
    """Return the settings with the positions that the book takes over, and with the cash that pays for them."""
    settings = {name: value for name, value in settings.items() if name != "holdings"}
    specs = {each.id: each for each in build_book(settings, file).instruments}

    positions = {}
    cash = account.cash
    for name, plan in account.plans.items():
        held = account.positions[name]
        if name not in ids:
            continue
        if plan.passed:
            level = f"{plan.passed.level} of {float(plan.passed.price):,.6g}"
            remarks.append(f"{name} has passed its {level}, so the book does not take it over; close it yourself")
        elif held.quantity < 0 and not desk.instruments[name].spec.shortable:
            remarks.append(f"{name} is held short, which the book does not allow, so it does not take that over")
        elif quantity := plain(floor_to_step(abs(held.quantity), specs[ids[name]].lot_size).copy_sign(held.quantity)):
            tick = specs[ids[name]].tick_size
            stop = level_on_tick(plan.stop, tick, -sign(quantity))
            take_profit = level_on_tick(plan.take_profit, tick, sign(quantity))
            prices = {"price": held.price, "stop": stop, "take_profit": take_profit}
            positions[ids[name]] = {"quantity": quantity} | {x: float(each) for x, each in prices.items() if each}
            cash += account.value(name, quantity)

    settings["cash"] = plain(round(cash, 2))
    return settings | {"holdings": {"managed": True, "positions": positions}} if positions else settings


def _with_account(settings: Settings, file: Path, venue: str, held: Mapping[str, Decimal]) -> Settings:
    """Return the settings with the account, a tap for each entry, and all that real money must state."""
    book = build_book(settings, file)
    account = {"kind": "ccxt", "exchange": venue, **_account_limits(book)} | ({"other_holdings": held} if held else {})
    confirmation = {"risk.confirm_real_entries": True, "risk.confirm_within_s": CONFIRM_WITHIN_S}
    settings = with_values(settings, confirmation) | {"accounts": {venue: account}}

    # Real money needs a person's choice, so these count only once the user has changed or adopted them.
    unstated = unstated_settings(build_book(settings, file))
    suggested = {each.name: each.suggestion for each in unstated if each.suggestion is not None}
    return with_origins(with_values(settings, suggested), assumed=starmap(entry, suggested.items()))


def _account_limits(book: Book) -> Settings:
    """Return the executor's limits: the book's own in money, or else the suggested ones."""
    suggested = suggested_limits(len(book.instruments), rare_move_pct(book.features.bar_s), has_portfolio=False)
    position_pct = book.risk.max_position_pct or max(book.risk.order_pct or 0, suggested["risk"]["max_position_pct"])
    loss_pct = book.breakers.max_daily_loss_pct or suggested["breakers"]["max_daily_loss_pct"]

    def in_money(percent: float) -> Decimal:
        return (book.cash * Decimal(str(percent)) / 100).to_integral_value(ROUND_UP)

    return {
        "max_order_notional": in_money(position_pct),
        "max_position_notional": in_money(position_pct),
        "max_orders_per_day": book.risk.max_orders_per_day or suggested["risk"]["max_orders_per_day"],
        "max_daily_loss": in_money(loss_pct),
    }
