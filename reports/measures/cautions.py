"""Finds reasons, before a replay, why a book with valid settings will never trade."""

from __future__ import annotations

from collections.abc import Iterator

from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book
from quorum.storage.archive.sources import Archive

READS_PRICES = "trend"
"""The only kind of voter that needs no text, except for a provider's models, which are shown prices and texts."""


def cautions(book: Book, archive: Archive, *, has_record: bool) -> Iterator[str]:
    """Yield each reason why a book will not trade on an archive, with the setting to change.

    `has_record` is true if there are recorded answers, or a cassette for new ones.
    """
    if book.strategy.mode == "advisory":
        if book.strategy.rule == "none":
            yield "strategy.mode is advisory, which needs a rule, but strategy.rule is none; set it to ema_cross"
    elif not has_record:
        yield from _too_few_votes(book, archive)
    yield from _too_few_bars(book, archive)
    yield from _too_small(book)


def _too_few_votes(book: Book, archive: Archive) -> Iterator[str]:
    """Yield why no vote can succeed: its models are not asked, or have nothing to read."""
    asked, needed = book.analysts.models, book.consensus.agree
    if book.on_unrecorded == "hold":
        yield "on_unrecorded is hold, but there are no recorded verdicts; pass --verdicts, or set it to ask"
        return
    readers = [name for name in asked if book.models[name].kind == READS_PRICES or book.models[name].is_outside]
    needed = min(2, needed) if book.consensus.weights == "accuracy" else needed
    if len(readers) >= needed or _shows_texts(book, archive):
        return
    able = f"only {', '.join(readers)} can vote" if readers else "none can vote"
    remedy = f"set consensus.agree to {len(readers)}" if readers else "name a model of kind trend"
    yield f"{needed} models must agree, but without texts {able}; import texts, or {remedy}"


def _shows_texts(book: Book, archive: Archive) -> bool:
    """Return whether the archive has a text that a question could show."""
    prompt = book.analysts.prompt
    is_shown = book.text.max_texts > 0 and (prompt is None or "texts" in prompt.shows)
    return is_shown and next(archive.texts(), None) is not None


def _too_few_bars(book: Book, archive: Archive) -> Iterator[str]:
    """Yield a caution if the slow average needs more bars than the replay has."""
    first, last = archive.span
    bars, needed = (last - first) // (book.features.bar_s * NS_PER_S) + 1, book.features.ema_slow
    if book.strategy.rule == "ema_cross" and book.strategy.mode != "override" and bars < needed:
        yield f"there are at most {bars:,} bars, but features.ema_slow needs {needed:,}; replay more, or lower it"


def _too_small(book: Book) -> Iterator[str]:
    """Yield a caution if the limits keep every order below the smallest size that an instrument accepts."""
    risk, cash = book.risk, float(book.cash)
    if risk.order_quantity is not None:
        return
    largest = cash * min(risk.order_pct, risk.max_position_pct, risk.max_exposure_pct) / 100
    largest = min(largest, risk.max_order_notional or largest)
    smallest = min(float(instrument.min_notional) for instrument in book.instruments)
    if largest < smallest:
        yield (
            f"its largest order is worth {largest:,.2f} {book.currency}, but no instrument accepts less than"
            f" {smallest:,.2f}; raise cash or the limits of `risk`"
        )
