"""Describes what new settings would do to a running book, before they are sent."""

from collections.abc import Iterator, Sequence

from quorum.agents.desk import Desk
from quorum.agents.policy.setting_changes import Outstanding, change_refusal, differences, surviving_changes
from quorum.agents.running import outstanding_by_instrument, withdrawable_cash
from quorum.agents.settings import strategy_settings, with_new_settings
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError
from quorum.strategies.host.host import CodeHost
from quorum.strategies.host.strategy import rebalances
from quorum.strategies.isolation import run_isolated
from quorum.strategies.runtime import live
from quorum.streams.event_log import EventLog
from quorum.streams.ops.changes import present_state
from quorum.streams.workers.sequencer.registry import Registry

MAX_SHOWN = 80
"""Maximum length of a displayed setting, in characters."""
LIMITS = ("risk", "breakers", "rag", "accounts")
"""Sections whose change needs a reason."""


def changed_limits(registry: Registry, books: Sequence[Book]) -> Iterator[str]:
    """Yield the book's name and the path of each limit that differs from the running book's."""
    running = {book.name: book for book in registry.books}
    for book in books:
        for path, _, _ in differences(running.get(book.name, book), book):
            if path.partition(".")[0] in LIMITS:
                yield f"{book.name}: {path}"


def effects(event_log: EventLog, before: Book, after: Book) -> Iterator[str]:
    """Yield lines that describe what a change does to a running book. Raises BookError if it is not allowed now."""
    found = list(differences(before, after))
    if not found:
        return
    for path, old, new in found:
        yield f"  {path}: {_shown(old)} -> {_shown(new)}"
    if after.accounts and (before.accounts, before.instruments) != (after.accounts, after.instruments):
        yield "  a running executor obeys lower limits; for other changes of accounts or instruments, restart it"
    try:
        host = present_state(event_log, before.name)
    except BookError as error:
        yield f"  its positions cannot be shown, and a desk on this machine cannot continue it: {error}"
        return
    desk = host.running.desk
    if desk is None:
        return
    held = {name: what for name, what in outstanding_by_instrument(desk).items() if what != Outstanding()}
    refusal = change_refusal(before, after, held, withdrawable_cash(desk))
    if refusal:
        raise BookError(f"{before.name} cannot be changed now: {refusal}")
    yield from _commanded_limits(desk, after)
    kept_flat = {each.id: each.kept_flat for each in after.instruments}
    long_only = {each.id for each in after.instruments if not each.shortable}
    for name, what in held.items():
        why = kept_flat[name] or ("it is not shortable" if what.quantity < 0 and name in long_only else "")
        yield f"  closes {what} in {name}, because {why}" if why else f"  keeps {what} in {name}"
    if after.cash != before.cash:
        way = "in" if after.cash > before.cash else "out"
        yield f"  {abs(after.cash - before.cash):,f} {after.currency} are paid {way}"
    yield "  entry orders that are still working are canceled and decided again under the new settings"
    yield from rule_effects(desk, after)


def _commanded_limits(desk: Desk, after: Book) -> Iterator[str]:
    """Yield what becomes of each limit that a command has set."""
    kept = surviving_changes(desk.book.risk, after.risk, desk.changed_limits)
    for name, value in desk.changed_limits.items():
        fate = "stays so" if name in kept else f"becomes {_shown(getattr(after.risk, name))}"
        yield f"  risk.{name} is {value:g} now, by `quorum control limits`, and {fate}"


def rule_effects(desk: Desk, after: Book) -> list[str]:
    """Return lines that tell the user how the settings `after` would affect a running strategy and its positions.

    This runs the new strategy file, and the old one if it is trusted, in a child process.
    """
    saved = desk.book, desk.began_at, desk.snapshot()
    return run_isolated([after, desk.book], list[str], _effects_on_saved_desk, *saved, after)


def _effects_on_saved_desk(before: Book, began_at: int, snapshot: bytes, after: Book) -> list[str]:
    desk = Desk(before, began_at)
    desk.restore(snapshot)
    return list(_rule_effects(desk, after))


def _rule_effects(desk: Desk, after: Book) -> Iterator[str]:
    before = desk.book
    new = CodeHost(with_new_settings(desk, after), live(after.code))
    try:
        old = CodeHost(desk, live(after.code)).strategy
    except BookError:
        old = None
    is_replaced = strategy_settings(before) != strategy_settings(after)
    if after.has_portfolio:
        if is_replaced or (new.strategy and rebalances(before, after)):
            when = "vote" if after.votes_on_weights else "bar"
            yield f"  the portfolio rebalances with the next {when}, and closes positions that it does not want"
    elif is_replaced:
        if new.strategy is None or (before.strategy.is_hosted and old is None):
            yield "  the new rule takes over open positions; they keep their stops and take-profits"
        elif old and old.definition.name == new.strategy.definition.name:
            yield (
                "  the new rule continues from the position that the old one wanted; its next answer may move stops"
                " and targets, and one that the price has passed closes the position at once"
            )
        else:
            yield "  the new rule starts with `last` = FLAT: its first answer closes positions that it does not want"
    warm = set(old.inputs.graph.keys if old and before.features.bar_s == after.features.bar_s else ())
    stays_warm = new.strategy is None or warm.issuperset(new.strategy.inputs.graph.keys)
    cold = (bars for name, bars in new.bars_needed().items() if not (stays_warm and name in desk.instruments))
    if needed := max(cold, default=0):
        yield (
            f"  the rule may need about {needed:,} more bars, and gives no signal to enter or exit where they are"
            " missing; `quorum live --warm-up` skips the wait"
        )
    if "rule" in desk.breakers.restrictions:
        yield f"  the rule has failed, so nothing is opened until `quorum control resume {after.name}`"


def _shown(value: object) -> str:
    if value is None:
        return "(none)"
    text = ", ".join(f"{name} {item}" for name, item in value.items()) if isinstance(value, dict) else str(value)
    return text if len(text) <= MAX_SHOWN else f"{text[:MAX_SHOWN]}…"
