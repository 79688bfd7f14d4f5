"""Builds the list of models that compete in an arena, as an experiment with one set of voters for each entrant."""

from collections.abc import Iterator, Sequence
from copy import deepcopy
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from msgspec.structs import replace

from quorum.books.files import build_book, read_settings
from quorum.books.model_option import PATIENT_S, model_named, with_uses
from quorum.books.overrides import assignments
from quorum.replay.settings import Period, Sources
from quorum.research.experiments.matrix_schema import Matrix
from quorum.research.experiments.plan import BookFile, ExperimentPlan, Window
from quorum.runs.time_span import parse_span
from quorum.schemas.base import base_of
from quorum.schemas.book.book import Book
from quorum.schemas.book.idle import after_change
from quorum.schemas.book.parse import with_values
from quorum.schemas.errors import BookError
from quorum.schemas.events.accounting import VOTE_NAME

COIN = "coin"
HOLD = "buy and hold"
SECOND = f"{VOTE_NAME} + second round"
PANELS = VOTE_NAME, SECOND
"""The entrants in which all voters vote."""
_OPEN_VOTE: dict[str, Any] = {
    "analysts.screen": "",
    "consensus.fallback": "",
    "rollout": {},
    "on_unrecorded": "fallback",
}
"""No other voter screens an entrant's questions, or votes in its place."""


class Protocol(NamedTuple):
    """The symbols, period and settings that a published benchmark for trading models prescribes."""

    symbols: frozenset[str]
    start: str
    end: str
    instrument: dict[str, Any]
    """Settings of every instrument."""
    settings: dict[str, Any]


PROTOCOLS = {
    # Chen et al. (2025), arXiv 2510.02209. The first decision follows the close before 3 March.
    "stockbench": Protocol(
        frozenset("AAPL AMGN AMZN AXP BA CAT CRM GS HD HON IBM JNJ JPM MCD MSFT PG SHW TRV UNH V".split()),
        "2025-02-28T12:00",
        "2025-07-01",
        {"lot_size": "0.0001", "shortable": False, "calendar": "XNYS"},
        {
            "periods_per_year": 252,
            "mark_every_min": 1440,
            "features": {"bar_s": 86_400, "ema_fast": 7, "ema_slow": 20},
            "text": {"window_min": 2880, "max_age_s": 172_800, "max_texts": 5, "max_tokens": None},
            "analysts.every_min": 1440,
            "analysts.on_news": False,
            "strategy": {"rule": "portfolio_vote", "bias_ttl_min": 1440},
            "risk": {"max_position_pct": 100, "max_exposure_pct": 100, "max_price_age_s": 172_800},
            "venue": {"maker_bps": 0, "taker_bps": 0, "slippage_bps": 0, "latency_ms": 0, "max_volume_pct": None},
        },
    )
}
KEPT = ("name", "archive", "models", "analysts", "budget", "documents")
"""What a protocol takes from the book, besides the ids of its instruments."""


class ArenaOptions(NamedTuple):
    """The options of `quorum arena`: which models compete besides the book's own, and under which conditions."""

    models: Sequence[str]
    prompts: Sequence[str]
    samples: int
    protocol: str
    overrides: Sequence[str]
    archive: str | None
    start: str | None
    end: str | None


class Field(NamedTuple):
    """The models and baselines that compete in an arena, a contest on the same market data."""

    plan: ExperimentPlan
    """Its books replay without the answers that are missing, which count as failures."""
    book: Book
    """The book in which all voters vote."""
    caveats: list[str]


def field_of(path: Path, entries: ArenaOptions) -> Field:
    """Read a book, and make its models the entrants of an arena contest. Raises BookError."""
    data = read_settings(path, entries.overrides, entries.archive)
    # A book may have no voters of its own, and state its questions for the models of `--model`.
    written = build_book(after_change(data, ["analysts.models"]), path)
    start = entries.start
    end = entries.end
    caveats = []
    voters = list(written.asked)
    named = {option: model_named(option, path.parent) for option in (*entries.models, COIN)}
    for option, (name, plain) in named.items():
        settings = with_uses(plain, path.parent, dict(named.values()), data.get("models", {}))
        if data.setdefault("models", {}).setdefault(name, settings) != settings:
            raise BookError(f"{path}: {option} would enter as {name!r}, but another model has that name; rename it")
        voters.append(name)
    voters = [name for name in dict.fromkeys(voters) if name != COIN]
    if not voters:
        raise BookError(f"{path}: has no voters to compare; list some in analysts.models, or add --model ollama:NAME")
    if entries.protocol:
        protocol = PROTOCOLS[entries.protocol]
        data = with_values(_under(entries.protocol, data, written), assignments(entries.overrides))
        is_changed = any(not each.startswith(("models", "budget", "analysts.models")) for each in entries.overrides)
        if {base_of(each.id) for each in written.instruments} != protocol.symbols or start or end or is_changed:
            caveats.append(f"Your instruments, dates or --set depart from the protocol {entries.protocol}.")
        start = start or protocol.start
        end = end or protocol.end
    data = with_values(data, _panel(voters, second_round=written.consensus.second_round) | _OPEN_VOTE)
    if entries.models:  # the book was not written for them; a longer deadline would drop questions
        every_s = 60 * build_book(data, path).analysts.every_min
        data["analysts"].setdefault("deadline_s", min(PATIENT_S, every_s // 2))
    book = build_book(data, path)
    if book.strategy.mode == "advisory" and not book.votes_on_weights:
        caveats.append("In mode advisory a vote can only veto the rule, so returns say little about the voters.")
    file = BookFile(data, partial(build_book, path=path), partial(_sources, path, entries.archive))
    matrix = Matrix(books=(path.name,), models=dict(_panels(book, entries.prompts)), samples=entries.samples)
    sources = file.sources(book, parse_span(start, end))
    period = Window(sources.start_ns, sources.end_ns)
    return Field(
        ExperimentPlan(path.stem, matrix, {path.name: file}, [{}], (period,), book.periods_per_year), book, caveats
    )


def _sources(path: Path, archive: str | None, book: Book, period: Period) -> Sources:
    """Return an entrant's inputs. All answers come from the arena's cassette, and workers may run in another folder."""
    return replace(Sources.of(book, path, archive, period, None), verdicts=None).resolved()


def _under(name: str, data: dict[str, Any], book: Book) -> dict[str, Any]:
    """Return a book's settings under a protocol. Its prompt, which has the same name, yields to the book's own."""
    protocol = PROTOCOLS[name]
    ids = [each.id for each in book.instruments]
    market = {"instruments": [{"id": each} | protocol.instrument for each in ids], "text.keys": list(map(base_of, ids))}
    changed = with_values({key: data[key] for key in KEPT if key in data}, deepcopy(protocol.settings) | market)
    changed["analysts"].setdefault("prompt", name)
    return changed


def _panel(voters: Sequence[str], *, second_round: bool = False) -> dict[str, Any]:
    return {
        "analysts.models": list(voters),
        "consensus.agree": len(voters) // 2 + 1,
        "consensus.second_round": second_round,
    }


def _panels(book: Book, prompts: Sequence[str]) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield each entrant's name, and the settings that it changes."""
    if prompts and not book.asks_outside:
        raise BookError("--prompt changes nothing for built-in voters; add a model with --model")
    if len({Path(each).stem for each in prompts}) < len(prompts):
        raise BookError("two of the prompts have the same file name; rename one")
    for name in book.asked:
        yield name, _panel([name])
        for each in map(Path, prompts) if book.models[name].is_outside else ():
            prompt = each.resolve() if each.is_file() else each
            place = f"models.{name}.prompt" if book.models[name].prompt else "analysts.prompt"
            yield f"{name} + {each.stem}", _panel([name]) | {place: str(prompt)}
    if len(book.asked) > 1:
        yield VOTE_NAME, _panel(book.asked)
        if book.consensus.second_round:
            yield SECOND, _panel(book.asked, second_round=True)
    yield COIN, _panel([COIN])
