"""`quorum ops worker executor BOOK.yaml --venue NAME`: trades a book's real money on Kafka."""

import sys
from contextlib import closing
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

import typer

from quorum.cli.live.kafka_logins import require_logins
from quorum.cli.log_search import is_kafka_chosen
from quorum.cli.venue.options import chosen
from quorum.schemas.errors import QuorumError

if TYPE_CHECKING:
    from quorum.connectors.venues.credentials import Credentials
    from quorum.schemas.book.book import Book


class AccountOptions(NamedTuple):
    """The options for trading a real account: `--venue`, `--venue-url`, `--confirm` and `--key-cannot-withdraw`."""

    venue: str
    url: str
    confirm: str
    cannot_withdraw: bool


def execute(book: Book, options: AccountOptions, worker: str, port: int, host: str) -> None:
    """Run the executor of one account until a signal stops it."""
    from quorum.connectors.venues.adapter_choice import open_venue
    from quorum.connectors.venues.credentials import signing_secret
    from quorum.streams.hosting.kafka import KafkaProcess
    from quorum.streams.transports.kafka.access_errors import await_rights
    from quorum.streams.transports.kafka.admin import create_topics
    from quorum.streams.workers.executor.live_executor import await_venue, require_safe
    from quorum.streams.workers.executor.worker import VenueExecutor
    from quorum.streams.workers.sequencer.clock import SteadyClock

    name = chosen(book, options.venue)
    credentials = confirmed_keys(book, options)
    secret = signing_secret(book.accounts[name], credentials)
    process = KafkaProcess(worker, f"{book.name}@{name}", port, host, credentials.secrets)
    kafka = process.kafka
    health = process.health
    clock = SteadyClock()
    with closing(open_venue(book, name, credentials, options.url, clock)) as venue, process.serving() as stopping:
        # Before the fencing, so that an executor with a wrong key or no network does not end one that works.
        if not await_venue(partial(require_safe, venue, cannot_withdraw=options.cannot_withdraw), health, stopping):
            return
        create_topics(kafka)
        if await_rights(kafka, ["venue"], health, stopping):
            with process.measuring_lag():
                VenueExecutor(kafka, book, name, venue, health, clock, secret).run(stopping)


def confirmed_keys(book: Book, options: AccountOptions) -> Credentials:
    """Return a venue account's API keys, once the user has confirmed real-money trading by typing the book's name.

    A testnet needs no confirmation. Raises QuorumError if the name is missing or wrong, or if Kafka has no logins.
    """
    from quorum.cli.real_money import strategy_summary
    from quorum.connectors.venues.credentials import credentials_of
    from quorum.streams.transports.kafka.settings import kafka_from

    if is_kafka_chosen():
        require_logins(kafka_from(), book)
    typed = options.confirm
    account = book.accounts[options.venue]
    keys = credentials_of(account)
    if account.testnet:
        return keys
    if not typed and sys.stdin.isatty():
        typer.echo(
            f"{book.name} will trade REAL MONEY in the account {account.name}{options.url and f' at {options.url}'}.\n"
            f"Its {strategy_summary(book)}.\n"
            f"Limits in {book.currency}: {account.max_order_notional:,f} per order, {account.max_position_notional:,f}"
            f" per position, {account.max_daily_loss:,f} loss per day; {account.max_orders_per_day:,} entries per day.",
            err=True,
        )
        typed = typer.prompt("Type the book's name to start", err=True)
    if book.name not in typed.split(","):  # `quorum live` may start several books
        raise QuorumError("trading real money needs the book's name: type it when asked, or add --confirm NAME")
    return keys
