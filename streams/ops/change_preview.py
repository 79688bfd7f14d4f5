"""Describes what new settings would do to a running book, before they are sent."""

from collections.abc import Iterator, Mapping, Sequence

from quorum.agents.breakers.strategy import STRATEGY_FAILED_BREAKER
from quorum.agents.desk import Desk
from quorum.agents.policy.setting_changes import Outstanding, change_refusal, differences, surviving_changes
from quorum.agents.running import outstanding_by_instrument, withdrawable_cash
from quorum.agents.settings import strategy_settings, with_new_settings
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError
from quorum.strategies import runtime
from quorum.strategies.host.host import CodeHost
from quorum.strategies.host.strategy import StrategyHost, rebalances
from quorum.strategies.isolation import run_isolated
from quorum.streams.event_log import EventLog
from quorum.streams.ops.changes import restore_runner
from quorum.streams.workers.sequencer.registry import Registry

MAX_SETTING_CHARS = 80
"""The maximum length of a displayed setting."""
LIMIT_SECTIONS = ("risk", "breakers", "rag", "accounts")
"""The sections of the settings for whose change an operator must give a reason."""


def changed_limits(registry: Registry, books: Sequence[Book]) -> Iterator[str]:
    """Yield "BOOK: PATH" for each limit in `books` that differs from the running book's. A new book has none."""
    running_by_name = {book.name: book for book in registry.books}
    for book in books:
        running_book = running_by_name.get(book.name, book)
        for path, _, _ in differences(running_book, book):
            section, _, _ = path.partition(".")
            if section in LIMIT_SECTIONS:
                yield f"{book.name}: {path}"


def change_effects(event_log: EventLog, before: Book, after: Book) -> Iterator[str]:
    """Yield lines that describe what a change does to a running book. Raises BookError if it is not allowed now."""
    changed_settings = list(differences(before, after))
    if not changed_settings:
        return
    for path, old_value, new_value in changed_settings:
        yield f"  {path}: {_format_setting(old_value)} -> {_format_setting(new_value)}"
    if after.accounts and (before.accounts, before.instruments) != (after.accounts, after.instruments):
        yield "  a running executor obeys lower limits; for other changes of accounts or instruments, restart it"

    # The other effects depend on the book's positions and orders, so its desk is rebuilt from the log.
    try:
        runner = restore_runner(event_log, before.name)
    except BookError as error:
        yield f"  its positions cannot be shown, and a desk on this machine cannot continue it: {error}"
        return
    desk = runner.running.desk
    if desk is None:  # the book has not started yet
        return

    # The desk makes the same check when the change arrives. Here the operator learns of a refusal before sending it.
    exposures = {name: exposure for name, exposure in outstanding_by_instrument(desk).items() if not exposure.is_empty}
    refusal = change_refusal(before, after, exposures, withdrawable_cash(desk))
    if refusal:
        raise BookError(f"{before.name} cannot be changed now: {refusal}")

    yield from _effects_on_commanded_limits(desk, after)
    yield from _effects_on_positions(exposures, after)
    if after.cash != before.cash:
        direction = "in" if after.cash > before.cash else "out"
        yield f"  {abs(after.cash - before.cash):,f} {after.currency} are paid {direction}"
    yield "  entry orders that are still working are canceled and decided again under the new settings"
    yield from rule_effects(desk, after)


def _effects_on_commanded_limits(desk: Desk, after: Book) -> Iterator[str]:
    """Yield a line for each risk limit that an operator has set by command: whether the settings `after` replace it."""
    surviving_limits = surviving_changes(desk.book.risk, after.risk, desk.changed_limits)
    for limit, value in desk.changed_limits.items():
        effect = "stays so" if limit in surviving_limits else f"becomes {_format_setting(getattr(after.risk, limit))}"
        yield f"  risk.{limit} is {value:g} now, by `quorum control limits`, and {effect}"


def _effects_on_positions(exposures: Mapping[str, Outstanding], after: Book) -> Iterator[str]:
    """Yield a line for each instrument with a position or orders: whether the settings `after` keep or close them."""
    instrument_by_id = {instrument.id: instrument for instrument in after.instruments}
    for name, exposure in exposures.items():
        instrument = instrument_by_id[name]
        if reason := instrument.kept_flat:
            yield f"  closes {exposure} in {name}, because {reason}"
        elif exposure.quantity < 0 and not instrument.shortable:
            yield f"  closes {exposure} in {name}, because it is not shortable"
        else:
            yield f"  keeps {exposure} in {name}"


def rule_effects(desk: Desk, after: Book) -> list[str]:
    """Return lines that tell the user how the settings `after` would affect a running strategy and its positions.

    This runs the new strategy file, and the old one if it is trusted, in a child process.
    """
    saved_desk = desk.book, desk.began_at, desk.snapshot()
    return run_isolated([after, desk.book], list[str], _effects_on_saved_desk, *saved_desk, after)


def _effects_on_saved_desk(before: Book, began_at: int, snapshot: bytes, after: Book) -> list[str]:
    """Restore a desk from its snapshot, and describe what the settings `after` do to its strategy and positions.

    This runs the user's strategy files, old and new.
    """
    desk = Desk(before, began_at)
    desk.restore(snapshot)

    # This is the loader of strategy files that live trading uses. It runs the files that the new settings name, and
    # others only if this machine trusts them.
    load_trusted = runtime.live(after.code)
    new_runner = CodeHost(with_new_settings(desk, after), load_trusted)
    try:
        old_strategy = CodeHost(desk, load_trusted).strategy
    except BookError:  # for example, its file is not trusted on this machine
        old_strategy = None

    lines = list(_takeover_effects(desk.book, after, old_strategy, new_runner.strategy))

    missing_bars = _bars_to_warm_up(desk, after, old_strategy, new_runner)
    if missing_bars > 0:
        lines.append(
            f"  the rule may need about {missing_bars:,} more bars, and gives no signal to enter or exit where they are"
            " missing; `quorum live --warm-up` skips the wait"
        )
    if STRATEGY_FAILED_BREAKER in desk.breakers.restrictions:
        lines.append(f"  the rule has failed, so nothing is opened until `quorum control resume {after.name}`")
    return lines


def _takeover_effects(
    before: Book, after: Book, old_strategy: StrategyHost | None, new_strategy: StrategyHost | None
) -> Iterator[str]:
    """Yield a line about what a changed rule or portfolio does with the open positions.

    A strategy is None if the book has no Python strategy or, for the old one, if it could not be loaded.
    """
    is_rule_changed = strategy_settings(before) != strategy_settings(after)
    if after.has_portfolio:
        if is_rule_changed or (new_strategy and rebalances(before, after)):
            trigger = "vote" if after.votes_on_weights else "bar"
            yield f"  the portfolio rebalances with the next {trigger}, and closes positions that it does not want"
        return
    if not is_rule_changed:
        return

    is_old_strategy_unknown = before.strategy.is_hosted and old_strategy is None
    if new_strategy is None or is_old_strategy_unknown:
        yield "  the new rule takes over open positions; they keep their stops and take-profits"
    elif old_strategy and old_strategy.definition.name == new_strategy.definition.name:
        yield (
            "  the new rule continues from the position that the old one wanted; its next answer may move stops"
            " and targets, and one that the price has passed closes the position at once"
        )
    else:
        yield "  the new rule starts with `last` = FLAT: its first answer closes positions that it does not want"


def _bars_to_warm_up(desk: Desk, after: Book, old_strategy: StrategyHost | None, new_runner: CodeHost) -> int:
    """Return about how many bars must close after a change until the new rule's indicators all have values."""
    # An indicator keeps its state if the old strategy has it too, and the length of a bar stays the same.
    warm_indicators = set()
    if old_strategy and desk.book.features.bar_s == after.features.bar_s:
        warm_indicators = set(old_strategy.inputs.graph.keys)
    new_strategy = new_runner.strategy
    are_all_warm = new_strategy is None or warm_indicators.issuperset(new_strategy.inputs.graph.keys)

    # An instrument that joins the book has no history in any case.
    missing_bars = 0
    for instrument, bar_count in new_runner.bars_needed().items():
        if not are_all_warm or instrument not in desk.instruments:
            missing_bars = max(missing_bars, bar_count)
    return missing_bars


def _format_setting(value: object) -> str:
    """Return the value of a setting as one short line."""
    if value is None:
        return "(none)"
    text = ", ".join(f"{name} {item}" for name, item in value.items()) if isinstance(value, dict) else str(value)
    return text if len(text) <= MAX_SETTING_CHARS else f"{text[:MAX_SETTING_CHARS]}…"
