"""Writes `report.html`: one file that works offline, and draws a run with the scripts of the web UI.

Tweets, news and model answers are hostile text. The templates escape all of them, data for scripts cannot close its
element, and the page's content security policy allows only the page's own scripts and no requests.
"""

from __future__ import annotations

import re
import sys
from base64 import b64encode
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from hashlib import sha256
from itertools import chain
from pathlib import Path
from pickle import UnpicklingError
from typing import Any

import msgspec
from jinja2 import Environment, FileSystemBytecodeCache, PackageLoader, StrictUndefined
from jinja2.bccache import Bucket
from markupsafe import Markup, escape

from quorum.display import formats
from quorum.reports.explain.describe import describe
from quorum.reports.explain.evidence import Trail
from quorum.reports.measures.caveats import why_silent
from quorum.reports.measures.decisions import LISTED, read_alerts, read_commands
from quorum.reports.measures.scorecard import CAUTION, HEADINGS
from quorum.reports.measures.trades import Change
from quorum.reports.pages.attribution import TITLES, Attribution, unrealised
from quorum.reports.pages.chart import Holdings, markers_of, sampled_charts
from quorum.reports.pages.figures import figures_of
from quorum.reports.pages.lessons import lessons_section
from quorum.reports.pages.results import Results
from quorum.reports.pages.rollout import rollout_section
from quorum.reports.pages.script_bundle import WEB, bundle
from quorum.reports.pages.weights import Rebalances, weights_section
from quorum.schemas.base import NS_PER_DAY, Event
from quorum.schemas.book.costs import Fees
from quorum.schemas.events.actions import ActionApplied
from quorum.schemas.events.decisions import BreakerTripped, TradeProposed
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.storage.log import JOURNAL
from quorum.storage.rundir import TRIPS

TEMPLATES = Path(__file__).parent / "templates"
PLOTLY = Path(__file__).parent / "vendor" / "plotly" / "plotly-cartesian.min.js"
"""The part of plotly.js that draws lines, bars and heat maps."""
SCRIPTS_PLACE = Markup("<scripts>")
"""Placeholder for megabytes of script until the page is bytes. Outside text is escaped, so it cannot contain this."""
ORDERS_EXPLAINED = 4
"""Maximum number of entries, and of exits, that a report explains of one round trip."""
MAX_POINTS = 10_000
"""Maximum number of points per curve: the hours of a year."""
BLOCK_CHARS = 65_536
"""How much of a file is copied into a page at once."""
FEW_DAYS = 30
"""Number of daily returns below which annual ratios say little."""
CONFIDENT = 1.96
"""Standard errors on each side of a 95 % interval."""

Text = TweetPosted | NewsPublished


def write_report(results: Results, rebalances: Rebalances, attribution: Attribution, path: Path) -> None:
    """Write the report of a run whose `round_trips.csv` has been written."""
    run, book, summary = results.run, results.book, results.summary
    context = _context(results, rebalances, attribution)
    marks, held = (results.marks.times, results.marks.equity), (results.marks.times, results.held)
    charts = sampled_charts(run, summary.instruments, results.prices, marks, held, MAX_POINTS)
    interval_s, halts = charts[0].interval_s, defaultdict[str, list[Event]](list)
    if book.has_portfolio:
        changes = chain[Change | ActionApplied](results.bookings.read(Change), *results.trading.actions.values())
        charts[0].weights = Holdings(book, changes, results.prices, marks).along(charts[0])
    for event in run.events("risk-decisions", BreakerTripped) if summary.risk.breakers else ():
        halts[event.key].append(event)
    data = {
        "book": {"name": book.name, "currency": book.currency, "cash": summary.start_equity},
        "figures": figures_of(summary, marks),
        "charts": charts,
        "halts": {key: markers_of(events, interval_s) for key, events in halts.items()},
        "trades": run.root / TRIPS,
        "unrealised": {trip.instrument: unrealised(results, trip) for trip in results.trading.open()},
        "evidence": _evidence(results),
        "calibrations": context["measured"],
    }
    _write("report", path, data, context, bundle("report.js").encode())


def write_page(name: str, path: Path, chart: dict[str, Any], context: dict[str, Any], script_of: str = "") -> None:
    """Write an offline HTML page from the template `name`.html, filled with `context`.

    Its script, `name`.js or else `script_of`.js, draws `chart` with plotly.
    """
    script = (TEMPLATES / f"{script_of or name}.js").read_text("utf-8").encode()
    _write(name, path, chart, context, PLOTLY.read_bytes(), script)


def _write(name: str, path: Path, data: dict[str, Any], context: dict[str, Any], *scripts: bytes) -> None:
    files = WEB / "theme.js", WEB / "css/base.css", WEB / "css/parts.css", TEMPLATES / "report.css"
    theme, *css = (Markup(each.read_text("utf-8")) for each in files)  # noqa: S704 - ours
    template, policy = templates().get_template(f"{name}.html"), _policy(theme.encode(), *scripts)
    page = template.render(**context, policy=policy, theme=theme, css=css, scripts=SCRIPTS_PLACE)
    before, after = page.encode().split(SCRIPTS_PLACE.encode())
    with path.open("wb") as file:
        file.writelines(chain((before, b'<script type="application/json" id="data">'), _json(data), [b"</script>"]))
        file.writelines((*(b"\n<script>%b</script>" % each for each in scripts), after))


def _json(data: dict[str, Any]) -> Iterator[bytes]:
    """Yield `script_json` in parts. A path stands for the text of its file, which may be large."""
    yield b"{"
    for n, (name, value) in enumerate(data.items()):
        yield b"," * (n > 0) + script_json(name) + b":"
        if isinstance(value, Path):
            with value.open(encoding="utf-8") as file:
                blocks = iter(partial(file.read, BLOCK_CHARS), "")
                yield from chain([b'"'], (script_json(block)[1:-1] for block in blocks), [b'"'])
        else:
            yield script_json(value)
    yield b"}"


def templates() -> Environment:
    """Return the templates, which escape all text."""
    environment = Environment(
        loader=PackageLoader("quorum.reports.pages", "templates"),
        bytecode_cache=CompiledTemplates(TEMPLATES / "__pycache__"),
        autoescape=True,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    environment.filters |= {filter_: getattr(formats, filter_) for filter_ in _FILTERS}
    environment.filters |= {"describe": describe, "prose": _prose, "alike": _alike}
    return environment


def without_section(page: bytes, name: str) -> bytes:
    """Return a page without the section that has this id, if it has one."""
    before, _, rest = page.partition(f'<section id="{name}"'.encode())
    return before + rest.partition(b"</section>")[2]


_FILTERS = ("number", "signed", "percent", "price", "span", "days", "moment", "day", "measured")


def _prose(text: str) -> Markup:
    """Escape a sentence, and mark what it has in backticks as code."""
    return Markup(re.sub(r"`([^`]+)`", r"<code>\1</code>", str(escape(text))))  # noqa: S704 - escaped here


def _alike(items: Iterable[str | Event]) -> list[list[str | Event]]:
    """Group sentences, or events, that differ only in numbers, instruments and votes."""
    groups = defaultdict(list)
    for each in items:
        sentence = each if isinstance(each, str) else describe(each)
        groups[re.sub(r"\S+@\S+|\d[\d.,]*|BUY|SELL|HOLD", "", sentence)].append(each)
    return list(groups.values())


class CompiledTemplates(FileSystemBytecodeCache):
    """Caches compiled templates as Python caches modules: next to their sources, if that folder is writable.

    Compiling them takes longer than everything else in a small report. They are compiled again if they change, or if
    this file changes, because it sets the environment's options.
    """

    def __init__(self, folder: Path) -> None:
        super().__init__(str(folder), f"%s.{sys.implementation.cache_tag}.jinja")

    def get_source_checksum(self, source: str) -> str:
        """Return the digest of everything that a compiled template is made from."""
        return sha256(Path(__file__).read_bytes() + source.encode()).hexdigest()

    def load_bytecode(self, bucket: Bucket) -> None:
        """Read a compiled template. The bucket stays empty if there is none for this exact source."""
        with suppress(OSError, EOFError, UnpicklingError):
            super().load_bytecode(bucket)

    def dump_bytecode(self, bucket: Bucket) -> None:
        """Write a compiled template atomically."""
        if not sys.dont_write_bytecode:
            with suppress(OSError):
                Path(self.directory).mkdir(exist_ok=True)
                super().dump_bytecode(bucket)


def script_json(value: object) -> bytes:
    """Encode data for a `<script type="application/json">`, so that nothing in it can close or open an element."""
    return msgspec.json.encode(value).replace(b"<", rb"\u003c")


def _policy(*scripts: bytes) -> str:
    hashes = " ".join(f"'sha256-{b64encode(sha256(script).digest()).decode()}'" for script in scripts)
    return (
        f"default-src 'none'; script-src {hashes}; style-src 'unsafe-inline'; img-src data: blob:; "
        "base-uri 'none'; form-action 'none'"
    )


def _evidence(results: Results) -> list[dict[str, object]]:
    """Return the events behind the first, the last and the largest round trips, as the API's `why` lists them."""
    run, trips = results.run, results.trading.explained()
    ids = (id for x in trips for id in (*x.entries.orders[:ORDERS_EXPLAINED], *x.exits.orders[-ORDERS_EXPLAINED:]))
    trail = Trail.read(run, list(ids))
    orders = {each.id for each in trail.orders}
    filled = [each.id for each in results.bookings.read(Change) if each.order in orders]
    fills = map(run.pick(JOURNAL, filled, OrderFilled).__getitem__, filled)
    return [{"event": each, "sentence": describe(each)} for each in chain[Event](*trail, fills)]


def _context(results: Results, rebalances: Rebalances, attribution: Attribution) -> dict[str, Any]:
    summary, run = results.summary, results.run
    texts: dict[str, Text] = run.pick(
        JOURNAL, {event.cause for event in results.decisions.kept_out}, TweetPosted, NewsPublished
    )
    return {
        "s": summary,
        "facts": msgspec.to_builtins(summary.run),
        "book": results.book,
        "start_ns": int(results.marks.times[0]),
        "end_ns": int(results.marks.times[-1]),
        "headline": _headline(results),
        "notes": _notes(results),
        "listed": LISTED,
        "refusals": results.decisions.refusals,
        "proposals": run.pick("proposals", {r.proposal for r in results.decisions.refusals}, TradeProposed),
        "breakers": results.decisions.breakers,
        "kept_out": results.decisions.kept_out,
        "texts": texts,
        "lessons": lessons_section(run, results.book),
        "candidates": rollout_section(run, results.book),
        "attribution": attribution,
        "weights": weights_section(results, rebalances, attribution),
        "attribution_titles": TITLES,
        "alerts": read_alerts(run),
        "commands": read_commands(run),
        **_models(results),
    }


def _models(results: Results) -> dict[str, Any]:
    """Summarize the questions and answers, if they were logged."""
    summary = results.summary
    if summary.models is None or summary.questions is None:
        return {"measured": {}}
    measured = {name: one.calibration for name, one in summary.models.items()} | {
        "the vote": summary.questions.calibration
    }
    by = ("instrument", "timeframe", "regime")
    rows = results.outcomes.scorecard(by)
    return {
        "scorecard": {"headings": ("model", *by, *HEADINGS), "rows": rows, "note": CAUTION},
        "silent": why_silent(results.book, summary.questions),
        "unsettled": _in_words(summary.questions.none),
        "measured": {name: one for name, one in measured.items() if one is not None},
    }


def _in_words(ended: Mapping[str, int]) -> dict[str, int]:
    """Group the questions without a signal by what the voters did."""
    disagreed = ended.get("disagreement", 0)
    counts = {"the voters disagreed": disagreed, "too few voters took a side": sum(ended.values()) - disagreed}
    return {words: count for words, count in counts.items() if count}


def _headline(results: Results) -> str:
    """Return the headline: how long the book traded, and what the account owes, if anything."""
    summary, marks = results.summary, results.marks
    length = formats.span(int(marks.times[-1] - marks.times[0]))
    if not summary.metrics["fills"]:
        text = f"without a trade in {length}"
    elif summary.stopped is None:
        text = f"in {length}"
    else:
        traded = marks.times[-1] - marks.times[0] - summary.stopped.idle_days * NS_PER_DAY
        text = f"in {formats.span(float(traded))}, then trading stopped"
    owes = f"; the account owes {formats.number(-summary.end_equity)} {summary.currency}"
    return text + (owes if summary.end_equity < 0 else "")


def _notes(results: Results) -> list[str]:
    """Return what a careful reader should know before quoting a figure."""
    summary = results.summary
    notes = [*summary.caveats, *summary.notes, *filter(None, [summary.decided_by]), *_certainty(results)]
    if summary.open_trades:
        still = "One round trip is" if summary.open_trades == 1 else f"{summary.open_trades} round trips are"
        notes.append(f"{still} still open: counted in equity at the last price, but not in the measures of trades.")
    notes.append(_costs(results))
    return notes


def _certainty(results: Results) -> Iterator[str]:
    """Yield how far annual figures can be trusted."""
    count, metrics = len(results.curve.daily), results.summary.metrics
    ratio, error = metrics["sharpe"], metrics["sharpe_standard_error"]
    if ratio is not None and error is not None:
        low, high = ratio - CONFIDENT * error, ratio + CONFIDENT * error
        interval = f"{formats.number(low)} to {formats.number(high)}"
        meaning = "includes zero: luck alone could have made this result" if low < 0 < high else "excludes zero"
        yield f"The Sharpe ratio's 95 % interval, {interval} from {count} daily returns, {meaning}."
    if count < FEW_DAYS and not results.curve.is_stopped:
        returns = "one daily return" if count == 1 else f"{count} daily returns"
        yield f"With {returns}, annual figures say little."


def _costs(results: Results) -> str:
    """Return what the simulated exchange charged, and what the stops cost."""
    venue, trading, currency = results.book.venue, results.trading, results.summary.currency
    maker = f"{venue.maker_bps:g} bps maker fee" if trading.maker_fills else "no maker fills"
    share = "any volume" if venue.max_volume_pct is None else f"up to {venue.max_volume_pct:g} % of volume"
    text = (
        f"Simulated fills: {venue.taker_bps:g} bps taker fee, {maker}, {venue.latency_ms} ms latency each way,"
        f" {share}. Measured from the fills, slippage was {formats.number(trading.slippage.bps)} bps."
    )
    if others := [f"{name} {value:g}" for name in Fees.__struct_fields__[2:] if (value := getattr(venue, name))]:
        text += f" Other costs: {', '.join(others)}."
    if venue.fees:
        text += " venue.fees sets other costs for some instruments."
    if (pessimistic := results.summary.pessimistic_return_pct) is not None:
        text += f" With pessimistic fills, the same trades return {formats.number(pessimistic)} %."
    kinds, cost, slippage = trading.stop_fills, float(trading.stop_cost), float(trading.stop_slippage)
    if not kinds:
        return text
    fills = "1 stop fill" if kinds.total() == 1 else f"{kinds.total():,} stop fills"
    if kinds.keys() != {"stop"}:
        fills += f" ({', '.join(f'{kind}: {count:,}' for kind, count in kinds.most_common())})"
    return (
        f"{text} {fills} cost {formats.number(cost)} {currency} against the trigger:"
        f" {formats.number(slippage)} slippage, and {formats.number(cost - slippage)} because the"
        " price ran past it (see venue.stop_overrun_pct)."
    )
