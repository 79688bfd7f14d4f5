"""Shows what a day of a live book or a feed costs, and gets the user's consent before the first paid call.

Consent is stored in the book's settings, where the gateway finds it, also on another machine. A running book is never
refused for lack of it, because its positions need their stops. It goes on without the paid calls.
"""

from collections.abc import Mapping
from contextlib import suppress
from decimal import Decimal

import typer
from msgspec.structs import replace

from quorum.books.consent import agreed_to
from quorum.cli.model_spending import ask_consent, tell_of_untrusted_budget
from quorum.cli.printing import tell, warn
from quorum.connectors.documents.library import unbudgeted_searches
from quorum.connectors.feeds.consent import has_agreed, remember_yes
from quorum.connectors.feeds.settings import X_USD_PER_POST, Kind, XFeed
from quorum.connectors.models.running_costs import DayCost, day_cost, model_ids, most_per_day, paid_voters, unbudgeted
from quorum.display.output import dollars
from quorum.runtime.allowance import THREE_WAYS
from quorum.schemas.book.book import Book, spending_limits
from quorum.schemas.book.voters import DEFAULT_PER_DAY_USD
from quorum.schemas.errors import BookError, QuorumError
from quorum.streams.ops.changes import Start

UNCHANGED = "the file is not applied, and the book continues as it was"
FEED_WAYS = (
    "confirm it in a terminal, add --yes, or give the feed a budget in its file, as in per_day_usd: 5, and agree to it"
    " with `quorum strategy trust FEEDS.yaml`"
)


def agreed_book(book: Book, file: Book, running: Book | None, *, yes: bool) -> Book:
    """Return the settings `book` with the user's consent to their costs, given now or for the `running` ones.

    Raises QuorumError, or exits, if the settings are new or dearer and get no consent.
    """
    limits = _limits_within(book, file) | (_limits_within(book, running) if running else set())
    book = agreed_to(book, limits)
    needed = _needing_consent(book)
    price = _price_of_day(book)
    if not needed:
        if price:
            tell(f"{book.name} spends {price}")
        return book

    is_dearer = running is None or _is_dearer(book, running)
    if running and not is_dearer and needed <= {*running.budget.agreed}:
        tell(f"{book.name} spends {price}, as you have confirmed")
        return agreed_to(book, limits, needed)
    if not yes:
        tell_of_untrusted_budget(book)
    has_consent = _consents(f"{price} for {book.name}", THREE_WAYS, yes=yes, is_required=is_dearer)
    return agreed_to(book, limits, needed) if has_consent else book


def _limits_within(book: Book, agreed: Book) -> set[str]:
    """Return the paths of a book's limits that the user has agreed to in other settings, at no lower amount."""
    agreed_usd = {path: usd for path, usd in spending_limits(agreed).items() if path in agreed.budget.agreed_limits}
    return {path for path, usd in spending_limits(book).items() if path in agreed_usd and usd <= agreed_usd[path]}


def agreed_start(start: Start, *, yes: bool) -> Start:
    """Return a start whose settings have the user's consent. Raises as `agreed_book` does."""
    book = agreed_book(start.book, start.file, start.running, yes=yes)
    return start if book == start.book else start._replace(book=book, is_new_or_edited=True)


def agreed_restart(start: Start, *, yes: bool) -> Start:
    """Like `agreed_start`, but a running book whose edits get no consent continues as it was."""
    try:
        return agreed_start(start, yes=yes)
    except QuorumError as error:
        if start.running is None:
            raise
        tell(f"{start.book.name}: {UNCHANGED}: {error}")
        return Start(start.running, start.running, start.running, is_new_or_edited=False)


def changes_more_than_consent(start: Start) -> bool:
    """Return whether a start changes a running book in anything but the record of consent."""
    return start.running is not None and agreed_to(start.running) != agreed_to(start.book)


def agreed_feeds(feeds: Mapping[str, Kind], *, yes: bool, is_required: bool, is_own: bool = False) -> dict[str, Kind]:
    """Return the feeds. One that charges has a cap, its own or the default, only if the user consents to it.

    Without a cap it never connects. If consent `is_required`, this raises QuorumError or exits instead. The caps of a
    file that `is_own` need no yes.
    """
    agreed = dict(feeds)
    for name, feed in feeds.items():
        if not isinstance(feed, XFeed):
            continue
        cap = DEFAULT_PER_DAY_USD if feed.per_day_usd is None else feed.per_day_usd
        posts = f"{int(cap / X_USD_PER_POST):,} posts at ${X_USD_PER_POST}"
        price = f"up to {dollars(cap)} a day ({posts}, which common words will likely reach)"
        if (is_own and feed.per_day_usd is not None) or has_agreed(name, feed):
            tell(f"the feed {name} spends {price}")
        elif _consents(f"{price} for the feed {name}", FEED_WAYS, yes=yes, is_required=is_required):
            remember_yes(name, feed)
        else:
            agreed[name] = replace(feed, per_day_usd=None)
            continue
        agreed[name] = replace(feed, per_day_usd=cap)
    return agreed


def _consents(price: str, ways: str, *, yes: bool, is_required: bool) -> bool:
    try:
        ask_consent(price, ways, yes=yes)
    except QuorumError, typer.Abort:
        if is_required:
            raise
        warn(f"going on without spending {price}; to pay, {ways}")
        return False
    return True


def _needing_consent(book: Book) -> set[str]:
    return model_ids(book, unbudgeted(book)) | unbudgeted_searches(book)


def _is_dearer(book: Book, running: Book) -> bool:
    """Return whether settings pay for other models than the running ones, or may pay more."""
    if _needing_consent(book) - _needing_consent(running) or most_per_day(book) > most_per_day(running):
        return True
    if _searches_per_day(book) > _searches_per_day(running):
        return True
    new, old = (_known_cost(each, unbudgeted(each)) for each in (book, running))
    if new is None or old is None:
        sections = "models", "analysts", "consensus", "instruments"
        return any(getattr(book, name) != getattr(running, name) for name in sections)
    return new.likely_usd > old.likely_usd or new.busiest_usd > old.busiest_usd


def _searches_per_day(book: Book) -> Decimal:
    return book.documents.per_day_usd if book.documents and unbudgeted_searches(book) else Decimal(0)


def _known_cost(book: Book, voters: list[str]) -> DayCost | None:
    with suppress(BookError, ModuleNotFoundError):  # only the gateway's machine needs the list of prices
        return day_cost(book, voters)
    return None


def _price_of_day(book: Book) -> str:
    """Return the likely and the maximum cost of a day in words; empty if the book pays for nothing."""
    voters = paid_voters(book)
    searches = _searches_per_day(book)
    if not (voters or searches):
        return ""
    most = most_per_day(book) + searches
    limit = f"at most {dollars(most)}" if most.is_finite() else "with no daily limit"
    cost = _known_cost(book, voters)
    likely = f"about {dollars(min(cost.likely_usd, most))}" if cost else "an unknown amount"
    return f"{likely} a day ({limit})"
