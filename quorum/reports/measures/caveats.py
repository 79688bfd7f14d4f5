"""What to know before quoting a run's figures, as records; see `caveat`.

They say where a run differs from what its strategy wanted, who made its decisions, and what distorts its result.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any

import msgspec

from quorum.agents.policy.sizing import MAX_LEVERAGE
from quorum.archive.reader.archive import Archive
from quorum.display import formats
from quorum.reports.explain.describe import setting_of
from quorum.reports.measures.answer_coverage import AnswerCoverage, in_words, lacks_in_words
from quorum.reports.measures.caveat import Caveat, Remedy
from quorum.reports.measures.decisions import ModelRecord, QuestionRecord, TextRecord
from quorum.reports.measures.equity_marks import Marks
from quorum.reports.measures.no_trade import READS_PRICES, why_untraded
from quorum.reports.measures.trading_days import TradingDays
from quorum.reports.measures.trading_watch import CUT_BELOW, TradingWatch
from quorum.schemas.base import MARKET, NS_PER_DAY, NS_PER_MIN, by_text_key
from quorum.schemas.book.book import Book
from quorum.schemas.book.model import model_of
from quorum.schemas.book.web_search import web_searches
from quorum.strategies.library import FOLLOWERS, built_in_name

PAST_THE_MARGIN = "the price moved further than the margin covered before the positions could be closed"
SAMPLED_TEXTS = 1_000
_HELD_FOR = {
    "injection": "for instructing a model",
    "no_price_move": "for claiming a move that prices do not show",
    "uncorroborated": "for lack of a second source",
}
_FIRST = " (first in {instrument} on {day})"
"""Follows a count in a finding. `_first` returns its values."""


def of_trading(
    book: Book, watch: TradingWatch, orders: int, questions: QuestionRecord | None, span: tuple[int, int]
) -> Iterator[Caveat]:
    """Yield why a run traded nothing, stopped early, or did not follow its rule. `span` is in ns."""
    start, end = span
    stop = watch.stop(start, end)
    at = watch.stopped_at(start, end)
    if not watch.has_traded:
        why, remedy = why_untraded(book, watch, orders, questions, span)
        yield Caveat.of("no_trade", "No trade was made: {why}", remedy, why=why)
    elif stop is not None and at is not None:
        idle = f". It was idle for the last {_span(end - at)} of {_span(end - start)}" if at < end else ""
        when = stop.at[:16].replace("T", " ")
        yield Caveat.of("stopped", "The book stopped trading at {at} UTC: {why}" + idle, at=when, why=stop.why)
    yield from watch.forced_closes(book.currency)
    yield from watch.unfunded(book, end).values()
    if not isinstance(book.strategy.rule, str):
        yield from _of_own_rule(watch)
    if book.votes_on_weights or not isinstance(book.strategy.rule, str):
        yield from _of_entries(book, watch)
    yield from _of_portfolio(watch)
    yield from _of_execution(book)
    yield from watch.surprises.caveats(book)
    yield from of_trained(book, start)
    yield from of_web_search(book)
    if book.strategy.rule == "external":
        yield Caveat(
            "external_targets",
            "The targets are those that another program has recorded, so they could not react to this run's fills",
        )
    if book.lessons.avoid:
        yield Caveat.of(
            "lessons",
            "If lessons.avoid was learned from trades of this period, the result is too good",
            "judge it on later data",
        )
    if book.accounts:
        yield Caveat(
            "account_limits",
            "The limits under `accounts` are not simulated. Live, the executor rejects every entry beyond them",
        )


def of_fractions(book: Book) -> Iterator[str]:
    """Yield a warning if the size of an order looks like a fraction, although it is in percent."""
    size = book.risk.order_pct
    traded = sum(each.traded for each in book.instruments)
    if size is not None and size * traded < 1:
        yield (
            f"risk.order_pct is in percent, so {size:g} buys for {float(book.cash) * size / 100:,.2f} {book.currency};"
            f" for {100 * size:g} % of the equity, write {100 * size:g}"
        )


def of_intervals(book: Book) -> Iterator[str]:
    """Yield warnings if `analysts.deadline_s` causes skipped questions, or `mark_every_min` does not divide a day."""
    every_min = book.analysts.every_min
    deadline_s = book.analysts.deadline_s
    if book.asked and deadline_s > 60 * every_min:
        yield (
            f"analysts.deadline_s {deadline_s} is longer than every_min, and a question waits for the last one's"
            f" deadline, so models are asked only every {-(-deadline_s // (60 * every_min)) * every_min} minutes;"
            f" use at most {60 * every_min}."
        )
    if NS_PER_DAY % (book.mark_every_min * NS_PER_MIN):
        yield (
            f"mark_every_min {book.mark_every_min} does not divide a day, which distorts daily returns and the Sharpe"
            " ratio; use a divisor of 1440."
        )


def of_text_keys(book: Book, archive: Archive) -> Iterator[str]:
    """Yield a warning if the archive's first texts have keys that the book does not know, such as other companies."""
    if not book.asked:
        return

    # A book that lists its keys reads no others.
    if book.text.keys:
        if next(archive.texts(), None) is None and (found := _first_text_keys(archive)):
            yield (
                f"the archive has texts under keys such as {min(found)!r}, but none under those in text.keys"
                f" ({', '.join(book.text.keys)}); add that key there, or import the texts with another --key."
            )
        return

    known = {MARKET, *by_text_key(archive.instruments)}
    if others := _first_text_keys(archive) - known:
        yield (
            f"texts under keys such as {min(others)!r} name no instrument of this book, so they count for every one;"
            " list the keys that you want in text.keys."
        )


def _first_text_keys(archive: Archive) -> set[str]:
    return {text.key for text in islice(archive.all_texts(), SAMPLED_TEXTS)}


def _of_portfolio(watch: TradingWatch) -> Iterator[Caveat]:
    """Yield where a run differs from the weights of its portfolio."""
    for limit, count in sorted(watch.scaled.items()):
        finding = "Times that {limit} scaled the portfolio or its purchases down: {count:,}"
        if limit == "max_net_exposure_pct":
            finding += ". A hedge counts only once it has filled, so each side grows by at most that limit per bar"
        yield Caveat.of("scaled_weights", finding, limit=setting_of(limit), count=count)
    if watch.waited:
        yield Caveat.of(
            "waited_for_sales",
            "Rebalances whose purchases waited for the sales that pay for them: {count:,}. They follow at the same open"
            " if the sales fill there",
            Remedy("If your account may buy first, raise {setting}", "risk.max_exposure_pct"),
            count=watch.waited,
        )
    if watch.unheld:
        yield Caveat.of(
            "unheld_weights",
            "Weights that had no position at the next rebalance: {count:,}. They were less than a lot, refused, voted"
            " down, not filled yet or not listed",
            "see weights.csv and `quorum why RUN --at TIME`",
            count=watch.unheld,
        )


def _of_execution(book: Book) -> Iterator[Caveat]:
    """Yield what the simulation of the book's execution style assumes."""
    if book.execution.at == "same_close":
        yield Caveat.of(
            "same_close",
            "This result is optimistic: market orders were filled at the very close that gave their signal, whatever"
            " its volume. Nobody can trade there",
            Remedy("remove {setting} to trade at the next open", "execution.at"),
        )
    if book.execution.rests:
        yield Caveat(
            "queue",
            "Limit entries were last in the queue: they filled only when the price went through them."
            " On bars, an order fills only if it rests through a bar's close, and the spread is unknown",
        )
    if any(each.roll_to for each in book.instruments):
        yield Caveat(
            "roll",
            "A roll enters the next contract once its exit has filled. On bars, it is out of the market for one bar,"
            " and a rule's resting orders miss the next one too",
        )
    if book.execution.route:
        yield Caveat(
            "routing", "Routing compared last prices and fees, not spreads, and assumed enough cash at every venue"
        )


def of_trained(book: Book, start: int) -> Iterator[Caveat]:
    """Yield a refusal for each voter that was trained on data from after the run's start."""
    for name in book.asked:
        weights = book.models[name].weights
        if weights and weights.trained and start <= weights.trained.data_until:
            yield Caveat.of(
                "look_ahead",
                "The model {model!r} was trained on data until {until} UTC, so this run looks ahead and its result is"
                " too good",
                "start after that time",
                model=name,
                until=formats.moment(weights.trained.data_until),
            )


def of_cutoffs(book: Book, asked: Iterable[str], start: int) -> Iterator[Caveat]:
    """Yield a caveat if language models among those `asked` may have been trained on days from `start` (ns) on."""
    first_day = formats.moment(start)[:10]
    names = []
    for name in sorted(book.models.keys() & asked):
        model = book.models[name]
        is_language_model = model.is_hosted or model.uses or model.kind == "local"
        if is_language_model and (not model.cutoff or model.cutoff >= first_day):
            names.append(f"{name}: {model.cutoff or 'not stated'}")
    if names:
        yield Caveat.of(
            "cutoff",
            "A model may remember the days up to its training cut-off ({cutoffs}), which looks like skill",
            "state models.NAME.cutoff and begin after it, or test it with `quorum arena BOOK.yaml --cutoff MODEL=DATE`",
            cutoffs=", ".join(names),
        )


def of_web_search(book: Book) -> Iterator[Caveat]:
    """Yield a warning for each model that searches the web, and so could see the future."""
    for name, setting in web_searches(book).items():
        yield Caveat.of(
            "web_search",
            "The model {model!r} searches the web, so in a backtest it can read what happened next, and the budget may"
            " miss the fees for searches",
            f"change models.{name}.{setting}",
            model=name,
        )


def of_versions(covered: Mapping[str, AnswerCoverage]) -> Iterator[Caveat]:
    """Yield a caveat for each voter whose provider has answered with more than one model."""
    for name, count in covered.items():
        if len(count.versions) > 1:
            yield Caveat.of(
                "model_changed",
                "The model behind {model!r} has changed (votes: {votes}). Accuracy, weights and a training cut-off"
                " belong to one model",
                f"name one version in models.{name}.model_id",
                model=name,
                votes=", ".join(f"{number:,} from {version}" for version, number in sorted(count.versions.items())),
            )


def _of_own_rule(watch: TradingWatch) -> Iterator[Caveat]:
    """Yield where a rule may not have done what its author expects."""
    if watch.vetoed:
        yield Caveat.of(
            "late_veto",
            "Entries that a vote canceled after they were sent: {count:,}. In an open market, a real market order fills"
            " before the models answer",
            "check that their latency is realistic",
            count=watch.vetoed,
        )
    if watch.stop_waits:
        yield Caveat("stop_waits", watch.stop_waits)


def _of_unfilled(book: Book, watch: TradingWatch) -> Iterator[Caveat]:
    """Yield where the market did not fill a run's entries."""
    if watch.expired:
        yield Caveat.of(
            "expired_entries",
            "Entries that expired: {count:,}" + _FIRST + ", of which {in_part:,} left a smaller position than the rule"
            " wanted",
            "see venue.max_volume_pct and risk.max_price_age_s",
            count=watch.expired,
            in_part=watch.expired_in_part,
            **_first(*watch.first["expired"]),
        )
    if watch.unfinished:
        yield Caveat.of(
            "partial_entries",
            "Entries that had filled only in part when they were canceled: {count:,}" + _FIRST,
            count=watch.unfinished,
            **_first(*watch.first["unfinished"]),
        )
    has_parts = watch.expired_in_part or watch.unfinished
    if has_parts and book.venue.max_volume_pct is not None and any(x.has_volume for x in book.instruments):
        yield Caveat.of(
            "volume_cap",
            "The book fills at most {max_volume_pct:g} % of a bar's volume. If the data counts ticks instead of units,"
            " as MetaTrader's does, positions are far too small",
            Remedy("set {setting}", "instruments.volume", "ticks"),
            max_volume_pct=book.venue.max_volume_pct,
        )


def _of_entries(book: Book, watch: TradingWatch) -> Iterator[Caveat]:
    """Yield where a run's entries differ from what its rule asked for."""
    yield from _of_unfilled(book, watch)
    if watch.not_shorted:
        yield Caveat.of(
            "not_shorted",
            "Short positions that the rule wanted and the book did not take: {count:,}" + _FIRST,
            "To allow them, set `shortable: true` in `instruments`",
            count=watch.not_shorted,
            **_first(*watch.first["not_shorted"]),
        )
    for limit, count in sorted(watch.capped.items()):
        yield Caveat.of(
            "capped_entries",
            "Entries that {limit} kept smaller than the rule wanted: {count:,}" + _FIRST,
            limit=setting_of(limit) or limit,
            count=count,
            **_first(*watch.first[f"cut by {limit}"]),
        )
    if watch.cut_at_fill:
        yield Caveat.of(
            "cut_at_fill",
            "Entries that were cut at their fill, because the price had risen: {count:,}" + _FIRST,
            "For whole fills, leave room under risk.max_position_pct, a contract's `leverage` and the other limits",
            count=watch.cut_at_fill,
            **_first(*watch.first["cut_at_fill"]),
        )
    if watch.lacked_cash:
        yield Caveat.of(
            "lacked_cash",
            "Purchases that left their position over {share:.0%} smaller than wanted, for lack of cash: {count:,}"
            + _FIRST
            + ". A book borrows only if its signals or weights add up to more than 1",
            share=float(1 - CUT_BELOW),
            count=watch.lacked_cash,
            **_first(*watch.first["lacked_cash"]),
        )
    if watch.missed:
        yield Caveat.of(
            "missed_entries",
            "Entries canceled for free because the price had passed their stop or take-profit: {count:,}" + _FIRST + "."
            " A market entry then waits for a new signal. An engine or a venue that fills it and closes it at once has"
            " one more trade, with its costs and any loss",
            count=watch.missed,
            **_first(*watch.first["missed"]),
        )
    if watch.crowded_out:
        yield Caveat.of(
            "capped_entries",
            "Entries that {limit} kept smaller than the rule wanted: {count:,}" + _FIRST + ". A position counts against"
            " it until its exit has filled, and simultaneous entries share the room",
            limit="risk.max_exposure_pct",
            count=watch.crowded_out,
            **_first(*watch.first["cut by max_exposure_pct"]),
        )
    for reason, count in watch.denied.items() if watch.has_traded else ():
        yield Caveat.of(
            "refused_entries",
            "Entries and wider stops that risk refused because {reason}: {count:,}" + _FIRST,
            reason=reason,
            count=count,
            **_first(*watch.first[f"refused because {reason}"]),
        )
    if (model := model_of(book)) and model.files:
        yield Caveat.of(
            "predictions",
            "This result means something only if each prediction of {files} was learned from earlier data. A replay"
            " cannot check that",
            files=", ".join(map(str, model.files)),
        )


def cold_start(book: Book, start: int, facts: Mapping[str, Any]) -> Iterator[Caveat]:
    """Yield a warning if the built-in indicators had not warmed up at the chosen start.

    Strategy files are checked elsewhere.
    """
    if isinstance(book.strategy.rule, str) and not facts.get("warm_up", {}).get("is_enough", True):
        yield Caveat.of(
            "cold_start",
            "The archive has too few bars before {start} UTC, so the averages were still warming up",
            Remedy("start later, or import earlier data", for_frames="start later, or pass earlier bars"),
            start=formats.moment(start),
        )


def of_series(book: Book, ended: Mapping[str, int]) -> Iterator[Caveat]:
    """Yield a warning for each series that ends long before the prices, given the time of its last value in ns."""
    rule = book.strategy.rule
    follower = "" if isinstance(rule, str) else built_in_name(rule)
    last_day = formats.day(max(ended.values(), default=1) - 1)

    # The series of these two rules are Quorum's own form of what the user has passed as `signal` or `weights`.
    if ended and follower == FOLLOWERS["signal"]:
        finding = "The signal ends on {day}, before the bars do. Its last value was held to the end"
        yield Caveat.of("series_ended", finding, day=last_day)
    elif ended and follower == FOLLOWERS["weights"]:
        finding = "The weights end on {day}, long before the bars do. The last ones were held to the end"
        yield Caveat.of("series_ended", finding, day=last_day)
    else:
        for name, at in ended.items():
            yield Caveat.of(
                "series_ended",
                "The series {series!r} ends at {at} UTC, and the book traded on its last value from then on",
                Remedy("import the rest, or end the run there", for_frames="pass the rest, or end the run there"),
                series=name,
                at=formats.moment(at),
            )


def of_missed_rebalances(missed: Mapping[str, int]) -> Iterator[Caveat]:
    """Yield a warning for each external series whose new value became known just too late for a rebalance.

    `missed` has the time of the first such rebalance, in ns, by the name of the series.
    """
    for name, at in missed.items():
        yield Caveat.of(
            "series_late",
            "The series {series!r} just missed a rebalance, first that of {at} UTC: its value became known after the"
            " close, so the older one was traded",
            "If it is out by the close, give it that `known_at`, or pass it to quorum.backtest as `weights`",
            series=name,
            at=formats.moment(at),
        )


def of_leverage(mistake: str, name: str) -> Caveat:
    """Return the caveat on weights that add up to several times the equity, as `percents` or as `flags` do."""
    if mistake == "percents":
        return Caveat.of(
            "leverage",
            "{name} add up to more than {most} times the equity",
            "for 60 %, write 0.6",
            name=name,
            most=MAX_LEVERAGE,
        )
    return Caveat.of(
        "leverage",
        "{name} are only -1, 0 and 1, like signals, but each 1 is all of the equity, and several are held at once",
        "divide each row by its count of them, or pass the table as `signal=`",
        name=name,
    )


def of_percents(book: Book, watch: TradingWatch) -> Iterator[Caveat]:
    """Yield a caveat if a portfolio's weights look like percents. Finished ones are checked before the run."""
    rule = book.strategy.rule
    are_finished = not isinstance(rule, str) and built_in_name(rule) == FOLLOWERS["weights"]
    if watch.surprises.largest_side > MAX_LEVERAGE and not are_finished:
        yield of_leverage("percents", "The strategy's weights")


def of_columns(doubted: Sequence[str]) -> Iterator[Caveat]:
    """Yield warnings about the output of a `@columns` strategy.

    In `doubted`, "history" means that it needs more bars than a live book keeps, and "weights" that its weights look
    like signals; "flags" if that leverages them. Other entries name columns of stop or take-profit levels that
    changed during a trade.
    """
    if "flags" in doubted:
        yield of_leverage("flags", "The function's weights")
    elif "weights" in doubted:
        yield Caveat.of(
            "signals_as_weights",
            "The function's table has only -1, 0 and 1, like signals, but counts as weights: 1 is all of the equity,"
            " and every row rebalances",
            "To share the equity and trade only changes, pass the table as `signal=`",
        )
    elif levels := [f"`{name}`" for name in doubted if name != "history"]:
        yield Caveat.of(
            "fixed_levels",
            "The function's {columns} changed during trades, but only the value in an entry's row counts",
            "To trail a stop, return its price as `trail_price`; if a level is meant to stay, write `.where(entries)`"
            " after it",
            columns=" and ".join(levels),
        )
    if "history" in doubted:
        yield Caveat.of(
            "long_history",
            "The function's answers depend on more than the 5,000 bars that a live book keeps by default, so it would"
            " trade differently there",
            "Set `history=` in `@columns`",
        )


_OBSTACLES = {
    "suspension": "because their bar shows no trading",
    "price_limit": "at a locked price limit (`price_limits_pct`)",
    "same_day_sale": "because shares cannot be sold on the day of their purchase (`same_day_sale`)",
}


def of_exchange(facts: Mapping[str, Any]) -> Iterator[Caveat]:
    """Yield a warning wherever the simulated exchange lacked market data, or a market's rules kept orders waiting."""

    def first(kind: str) -> dict[str, str]:
        at, name = min((own[kind], name) for name, own in facts["first_at"].items() if kind in own)
        return _first(name, at)

    no_volume = Remedy("If its volumes are missing, set {setting}", "instruments.volume", "none")
    for obstacle, reason in _OBSTACLES.items():
        if count := sum(own.get(obstacle, 0) for own in facts.get("waits", {}).values()):
            yield Caveat.of(
                "orders_waited",
                "Orders that had to wait {reason}: {count:,}" + _FIRST,
                no_volume if obstacle == "suspension" else "",
                reason=reason,
                count=count,
                **first(obstacle),
            )
    if guessed := facts.get("guessed_trails"):
        yield Caveat.of(
            "guessed_trails",
            "Bars that were wider than a trailing stop's distance: {count:,}. There the result rests on a guess at the"
            " path inside the bar; in all other bars it does not",
            Remedy("Use shorter bars, or set {setting}", "exits.follow", "closes"),
            count=guessed,
        )
    if avoided := facts.get("avoided_loss"):
        yield Caveat.of(
            "avoided_loss",
            "Some resting entries ended inside a bar that reached their price, and did not fill. If the price came"
            " first, they would have lost {loss} by those bars' closes",
            "use finer data",
            loss=formats.number(avoided),
        )
    for name, at in facts.get("liquidated_without", {}).items():
        yield Caveat.of(
            "stale_liquidation",
            "The liquidation at {at} UTC counts {instrument} at an older price, because it has no bar then. If its"
            " market was open, the account may have survived",
            Remedy("import that bar", for_frames="add that bar"),
            at=formats.moment(at),
            instrument=name,
        )


def of_held_texts(texts: TextRecord | None) -> Iterator[Caveat]:
    """Yield how many news items and tweets the filters kept from the models, and why."""
    if texts and (held := sum(texts.flagged.values())):
        subject = "1 text was" if held == 1 else "{held:,} texts were"
        yield Caveat.of(
            "held_texts",
            subject + " held back from the voters ({reasons}), and {passed:,} passed",
            "`quorum control pending ./RUN` lists what is held",
            held=held,
            reasons=", ".join(f"{count:,} {_HELD_FOR[reason]}" for reason, count in sorted(texts.flagged.items())),
            passed=texts.vetted,
        )


def of_lake(facts: Mapping[str, object]) -> Iterator[Caveat]:
    """Yield whether a run on a lake is the recorded live session or a backtest on its data, and which records were
    skipped.
    """
    if facts.get("has_session"):
        yield Caveat.of(
            "lake_has_session",
            "The lake contains this book's live session, which read its inputs as they arrived and by its own clock, so"
            " some decisions differ",
            "`quorum compare LAKE --archive LAKE` shows which, and why",
        )
    origin = facts.get("session")
    if isinstance(origin, str):
        yield Caveat("live_session", origin.removesuffix("."))
    counts = facts.get("refused")
    if isinstance(counts, dict):
        yield Caveat.of(
            "lake_records",
            "Lake records left out because the live system refuses them: {reasons}",
            reasons=", ".join(f"{count:,} {reason.replace('_', ' ')}" for reason, count in counts.items()),
        )


def final_debt(equity: float, currency: str) -> Iterator[Caveat]:
    """Yield what the account owes at the end, if anything."""
    if equity < 0:
        finding = "The account owes {owed:,.2f} {currency}: its equity ended below zero, because " + PAST_THE_MARGIN
        yield Caveat.of("debt", finding, owed=-equity, currency=currency)


def debt_caveats(marks: Marks, days: TradingDays, currency: str) -> Iterator[Caveat]:
    """Yield what the account owes at the end, or owed during the run."""
    lowest = int(marks.equity.argmin())
    owed = -float(marks.equity[lowest])
    if marks.equity[-1] < 0:
        yield from final_debt(float(marks.equity[-1]), currency)
    elif owed > 0:
        day = formats.day(days.date_of(marks.times, lowest) * NS_PER_DAY)
        finding = (
            "The account owed {owed:,.2f} {currency} on {day}: its equity was below zero, because " + PAST_THE_MARGIN
        )
        yield Caveat.of("debt", finding, owed=owed, currency=currency, day=day)


def _first(instrument: str, at: int) -> dict[str, str]:
    """Return the values of `_FIRST`. Midnight belongs to the day that it ends."""
    return {"instrument": instrument, "day": formats.day(at - 1)}


def _span(ns: int) -> str:
    return formats.span(ns).replace(formats.NARROW, " ")


def decided_by(book: Book, questions: QuestionRecord | None) -> str:
    """Return a sentence on whether a run traded by the vote alone or with a rule, and how many votes gave a signal.

    It is empty if the book has no voters. `questions` is None without a full log, and the counts are then left out.
    """
    voters = book.analysts.models
    agree = book.consensus.agree
    rule = book.strategy.rule
    if not voters:
        return ""
    vote = f"the vote of {agree} of {len(voters)} voters"
    if len(voters) == 1:
        reads = ", which reads only prices" if book.models[voters[0]].kind == READS_PRICES else ""
        vote = f"the only voter, {voters[0]}{reads}"
    name = rule if isinstance(rule, str) else rule.file
    joined = "with a veto by" if book.strategy.mode == "advisory" else "together with"
    is_alone = name == "none" or book.votes_on_weights
    who = f"Decided by {vote}" if is_alone else f"Decided by the rule {name}, {joined} {vote}"
    if questions is None:
        return f"{who}."
    asked = sum(questions.consensus.values()) + sum(questions.none.values()) + questions.screened
    if book.votes_on_weights:
        return f"{who}: {questions.consensus.get('weights', 0):,} of {asked:,} questions ended in weights."
    signals = questions.consensus.get("BUY", 0) + questions.consensus.get("SELL", 0)
    backers = ", ".join(f"{voter} {questions.backed.get(voter, 0):,}" for voter in voters)
    backed = f" (backed by {backers})" if signals and len(voters) > 1 else ""
    return f"{who}: {signals:,} of {asked:,} questions ended in BUY or SELL{backed}."


def of_failures(
    book: Book, questions: QuestionRecord | None, models: Mapping[str, ModelRecord] | None, facts: Mapping[str, object]
) -> Iterator[Caveat]:
    """Yield a caveat for each model that failed, was late, changed or lacked data, and one if the fallback decided."""
    covered = msgspec.convert(facts.get("coverage") or {}, dict[str, AnswerCoverage])
    counts = _counts(models, covered)
    late = {name: count for name, count in covered.items() if count.late}
    failing = {name: count for name, count in counts.items() if count.failed}
    for name, count in failing.items():
        detail = ". The first failure: {first_failure}" if count.first_failure else ""
        yield Caveat.of(
            "model_failed",
            "The model {model!r} failed {count:,} of {questions:,} questions ({reasons})" + detail,
            model=name,
            count=sum(count.failed.values()),
            questions=count.requests,
            reasons=", ".join(f"{number:,} {in_words(reason)}" for reason, number in sorted(count.failed.items())),
            first_failure=count.first_failure.rstrip("."),
        )
    for name, count in late.items():
        finding = "The model {model!r} answered {count:,} of {questions:,} questions after their deadline"
        yield Caveat.of("model_late", finding, model=name, count=count.late, questions=count.requests)
    yield from of_versions(covered)
    for name, count in covered.items():
        yield from lacks_in_words(book, name, count.lacking, count.requests)
    fallback = book.consensus.fallback
    if questions is not None and questions.fallbacks:
        yield Caveat.of(
            "fallback",
            "The fallback {model!r} decided {count:,} of {votes:,} votes alone, because other voters failed or were"
            " late. That part of the result is not theirs",
            model=fallback,
            count=questions.fallbacks,
            votes=sum(questions.consensus.values()),
        )
    elif questions is None and fallback and (failing | late).keys() - {fallback}:
        finding = "The fallback {model!r} decided alone where that left no quorum"
        yield Caveat.of("fallback", finding, "the full log counts how often", model=fallback)


def of_fallback(book: Book) -> Iterator[Caveat]:
    """Yield that a book's fallback voter may have decided alone, for results that do not count how often."""
    fallback = book.consensus.fallback
    if fallback and any(book.models[name].is_outside for name in book.analysts.models):
        finding = "The fallback {model!r} decides alone where other voters fail or are late"
        yield Caveat.of("fallback", finding, "Only `quorum replay BOOK.yaml` counts how often", model=fallback)


def _counts(
    models: Mapping[str, ModelRecord] | None, covered: Mapping[str, AnswerCoverage]
) -> Mapping[str, AnswerCoverage]:
    """Return the counts of the log, which an audit verifies, or without a full log those of the gateway."""
    if models is None:
        return covered
    return {
        name: AnswerCoverage(
            requests=record.verdicts + sum(record.failed.values()),
            failed=record.failed,
            first_failure=covered.get(name, AnswerCoverage()).first_failure,
        )
        for name, record in models.items()
    }
