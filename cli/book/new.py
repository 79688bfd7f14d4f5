"""`quorum new`: writes a starter book with a comment on every setting."""

from __future__ import annotations

import os
import re
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

if TYPE_CHECKING:
    from quorum.cli.book.fitting import Fitted
from quorum.schemas.errors import BookError

BOOK = """\
# {title}
# Run it: quorum replay {file}

name: {name}  # identifies the book; lower-case letters, digits, hyphens
archive: {archive}  # market data and texts; a path relative to this file, or s3://...
currency: {currency}  # currency of cash, fees and profit
cash: 100000  # starting cash
periods_per_year: {periods_per_year}  # trading days per year, for annualized metrics: 365 or 252
mark_every_min: {mark_every_min}  # how often equity is sampled

instruments:
{instruments}
features:  # indicator lengths, in bars
  bar_s: {bar_s}  # bar length: the archive's, or the one to build from trades
  ema_fast: {ema_fast}  # fast moving average; the rule buys above ema_slow, sells below
  ema_slow: {ema_slow}  # slow moving average; trading starts after this many bars
  rsi: 14  # relative strength index
  atr: 14  # average true range, the unit of stops and targets
  volatility_decay: 0.94  # decay of the exponentially weighted variance

text:  # which texts the models see
  keys: {keys}  # only texts about these; [] takes all
  sources: []  # trusted authors and publishers; [] trusts all
  max_age_s: {max_age_s}  # texts older than this on arrival are stale
  window_min: {window_min}  # how long a text appears in questions
  max_texts: 8  # newest texts per question
  max_chars: 400  # characters per text
  crash_move_pct: {crash_move_pct}  # claims of a crash or surge are flagged unless prices moved so far
  dedupe_hours: 24  # repeated texts are dropped for this long
  source_weights: {{}}  # weight of a source's tone, by name; 1 if not listed
  half_life_min: null  # age at which a text's tone counts half; null: all count the same
  defences: basic  # strict: block spoofed sources and injections, set the next three
  similar_pct: null  # similarity from which a text counts as a repeat
  corroborate_min: null  # how long a claim waits for a second source
  review_min: null  # how long a flagged text waits for a person

models:  # voters; these three need no network and no API key
  vader: {{kind: vader, latency_ms: {voter_ms}}}  # tone of the texts, by a lexicon for social media
  textblob: {{kind: textblob, latency_ms: {voter_ms}}}  # tone of the texts, by a lexicon of adjectives
  trend: {{kind: trend, latency_ms: {voter_ms}}}  # moving averages, RSI and returns; reads no text
  # mine: {{kind: python, code: voter.py}}  # your own function (docs/own-voters.md)
  # small: {{kind: local, weights: a.gguf}}  # a language model on this machine
  # A hosted model costs money (docs/models.md). List it under analysts.models, too.
  # claude:
  #   kind: bedrock  # or anthropic, or openai for any compatible endpoint
  #   model_id: us.anthropic.claude-sonnet-4-5-20250929-v1:0  # the provider's name for the model
  #   region: us-east-1  # AWS region, for Bedrock
  #   endpoint: ""  # URL, if not the provider's own: http://localhost:8000/v1
  #   api_key_env: ""  # variable that holds the key, from QUORUM_KEYS; "": the host's first
  #   temperature: null  # null: not sent
  #   max_reply_tokens: 1024  # maximum length of an answer
  #   guardrail: ""  # ID of a Bedrock guardrail
  #   guardrail_version: ""  # required with a guardrail
  #   usd_per_million_prompt_tokens: null  # overrides the price table
  #   usd_per_million_reply_tokens: null  # overrides the price table
  #   max_concurrent: 16  # calls in flight
  #   max_calls_per_min: null  # null: no limit
budget:  # spending caps for all models together, in USD; null: no cap
  per_call_usd: null  # worst case of one call
  per_hour_usd: null  # per clock hour
  per_day_usd: 10  # per UTC day
  per_run_usd: null  # per replay, or per gateway process
  models: {{}}  # the same caps for single models, by name
on_unrecorded: ask  # if a replay has no recorded answer: ask, fallback, hold or fail

analysts:
  models: {asked}  # {asked_says}
  every_min: {every_min}  # how often they are asked
  on_news: {on_news}  # also ask as soon as a text passes the checks
  news_cooldown_s: 60  # minimum time between questions about news
  deadline_s: 30  # later answers don't count
  prompt_version: v2  # version of the built-in prompt
  screen: ""  # cheap model that decides whether to ask the others; "": ask all
  screen_confidence: 0.6  # a HOLD at least this confident ends the question
  screen_deadline_s: 10  # then the others are asked; part of deadline_s
  prompt: null  # your own prompt file, or a built-in one: headlines, numbers

consensus:
  agree: {agree}  # models that must agree; fewer give no signal
  fallback: {fallback}  # decides alone if the others are late or have no text; "": hold
  min_confidence: 0.2  # votes below this count as HOLD
  weights: equal  # accuracy: weigh each model by how often it was right
  calibrate: false  # true: replace stated confidence with the measured hit rate
  prior_outcomes: 20  # neutral outcomes added to the measured ones
  disagreement_alert_min: 60  # minimum time between alerts about disagreement; null: no alerts

strategy:
  mode: {mode}  # {mode_says}
  rule: {rule}  # or your own file (docs/strategies.md); none: the vote alone decides
  with: {{}}  # settings of your own rule
  limit_expiry_s: {limit_expiry_s}  # how long a limit entry of your own rule rests
  bias_ttl_min: {bias_ttl_min}  # how long a vote stays in force
  override_confidence: 0.8  # mode override: a vote this confident acts at once
  hold_exits: false  # true: a HOLD vote closes the position
  stop_atr: {stop_atr}  # stop-loss distance from the entry; a vote may set a closer one
  target_atr: {target_atr}  # take-profit distance from the entry; likewise

risk:  # percentages are of equity
  order_pct: 20.0  # notional of a full-conviction trade
  order_quantity: null  # fixed quantity instead
  scale_by_conviction: true  # trade smaller at lower confidence
  max_position_pct: 25.0  # per instrument
  max_exposure_pct: 50.0  # gross, over all instruments
  max_order_notional: null  # in {currency}; null: no limit
  max_orders_per_day: 100  # null: no limit
  max_price_age_s: {max_price_age_s}  # no entry on an older price
  max_order_delay_s: 10  # an entry that would reach the venue later expires
  confirm_above_notional: null  # a person must confirm larger trades
  confirm_within_s: 300  # unconfirmed trades lapse after this
  manual_trades: false  # accept trades from operators and MCP clients
  may_rise_to: {{}}  # highest value per limit for commands; others can only be lowered
  code: null  # file with your own risk rules and breakers (docs/own-risk.md)

breakers:  # block new risk, never exits or stops; null: off
  max_drawdown_pct: 20.0  # from peak equity; an operator must resume
  max_daily_loss_pct: 5.0  # since midnight UTC; resets at the next midnight
  max_losing_streak: 8  # losing trades in a row
  flash_move_pct: {flash_move_pct}  # move within one bar; halts the instrument
  max_failed_votes: 20  # questions in a row without a usable answer
  cooldown_min: {cooldown_min}  # pause after a losing streak, a flash move or an outage

venue:  # the simulated exchange
  maker_bps: 2.0  # fee of resting orders
  taker_bps: 5.0  # fee of orders that take liquidity
  slippage_bps: 1.0  # fill price worse than the last price
  latency_ms: {venue_ms}  # {venue_says}
  max_volume_pct: {max_volume_pct}  # share of a bar's volume that the book may fill; null: no limit
  stop_overrun_pct: 50.0  # where stops fill: 0 at the trigger, 100 at the bar's worst price

operators: {{}}  # who may command the book: name and public key (quorum control key)
"""
INSTRUMENT = """\
  - id: {id}
    lot_size: {lot_size}  # quantity step
    tick_size: {tick_size}  # price step
    min_notional: 10  # smallest order, in the book's currency
    multiplier: 1  # currency per unit of price and quantity: 1 for spot
    shortable: true  # false: long or flat only
"""
COMMENT_COLUMN = 46
MODES: dict[str, str] = {
    "consensus": "enter when vote and rule agree, exit when the vote turns",
    "override": "like consensus, but a very confident vote acts at once",
    "advisory": "the rule trades; the vote may veto an entry",
}


def register(app: typer.Typer) -> None:
    """Add the command."""
    app.command("new")(new)


def new(
    book: Annotated[Path, typer.Argument(metavar="BOOK.yaml", help="File to write.")],
    instrument: Annotated[
        list[str] | None, typer.Option(help="SYMBOL@venue; repeatable. Default: all in the archive.")
    ] = None,
    mode: Annotated[str, typer.Option(help="consensus (the default), override or advisory.")] = "",
    rule: Annotated[
        str,
        typer.Option(help="Your strategy file, or a rule of `quorum strategy list`. Without --mode it trades alone."),
    ] = "",
    archive: Annotated[
        str, typer.Option(help="Folder or s3://BUCKET/PREFIX to fit the book to; '' for none.")
    ] = "archive",
    force: Annotated[bool, typer.Option("--force", help="Overwrite an existing file.")] = False,
) -> None:
    """Write a starter book with a comment on every setting.

    Price and quantity steps, bar length, time limits and voters are fitted to the archive. Without texts in the
    archive, only the price-based voter is asked. No voter needs a network.

    Example: quorum new my.yaml --archive runs/archive --instrument BTC/USDT@binance --mode advisory
    """
    from quorum.cli.book.files import build_book
    from quorum.cli.book.fitting import fitted_to
    from quorum.connectors.files.strictyaml import parse_yaml

    name = re.sub(r"[^a-z0-9]+", "-", book.stem.lower()).strip("-")[:63]
    rule = _seen_from(book, rule) if rule.endswith(".py") else rule
    fitted = fitted_to(archive, instrument or [])
    text = book_yaml(name, fitted, mode, _seen_from(book, archive), file=book.name, rule=rule)
    if rule:
        build_book(parse_yaml(text), book)
    write_book(book, text, force=force)
    sys.stdout.write(f"{book}\n")


def _seen_from(book: Path, archive: str) -> str:
    """Return a path as the book names it: relative to the book's folder, unless absolute or on S3."""
    from quorum.connectors.store.protocol import S3_PREFIX

    if not archive or archive.startswith(S3_PREFIX) or Path(archive).is_absolute():
        return archive
    return Path(os.path.relpath(archive, book.parent)).as_posix()


def book_yaml(
    name: str,
    fitted: Fitted,
    mode: str,
    archive: str,
    *,
    file: str,
    rule: str = "",
    title: str = "A book: one account with its own capital, instruments, models and limits.",
) -> str:
    """Return the YAML of a book. Raises BookError if the arguments make no valid book."""
    from quorum.connectors.files.strictyaml import parse_yaml
    from quorum.schemas.book.parse import parse_book

    settings = fitted.settings() | {"rule": "ema_cross", "stop_atr": 10.0, "target_atr": 20.0}
    settings["limit_expiry_s"] = max(3600, 5 * settings["bar_s"])  # on daily bars, longer than a long weekend
    if rule:
        settings |= {"rule": _scalar(rule), "stop_atr": "null", "target_atr": "null"}
    if rule and not mode:
        settings |= {"asked": "[]", "asked_says": "none, so the rule trades alone", "fallback": '""'}
    mode = mode or ("advisory" if rule else "consensus")
    if mode not in MODES:
        raise BookError(f"--mode {mode!r} is not a mode; use one of {', '.join(MODES)}")
    text = BOOK.format(
        title=title,
        file=file,
        name=name,
        archive=_scalar(archive),
        instruments="".join(
            INSTRUMENT.format(id=_scalar(each.id), lot_size=f"{each.lot_size:f}", tick_size=f"{each.tick_size:f}")
            for each in fitted.instruments
        ),
        mode=mode,
        mode_says=MODES[mode],
        **settings | {"keys": f"[{', '.join(map(_scalar, settings['keys']))}]"},
    )
    text = "".join(map(_aligned, text.splitlines()))
    if not rule:  # the caller knows where its file is
        parse_book(parse_yaml(text))
    return text


def write_book(path: Path, text: str, *, force: bool) -> None:
    """Write a book's file. Raises BookError if it exists and `force` is off, or if it cannot be written."""
    from quorum.connectors.files.wholefile import atomic_write

    if path.exists() and not force:
        raise BookError(f"{path}: already exists; choose another name, or overwrite it with --force")
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        with atomic_write(path) as part:
            part.write_text(text, encoding="utf-8")
    except OSError as error:
        raise BookError(f"{path}: cannot be written: {error.strerror}") from None


def _aligned(line: str) -> str:
    """Align the comment after a setting with the others."""
    setting, _, comment = line.rpartition("  # ")
    return f"{setting.ljust(COMMENT_COLUMN)}  # {comment}\n" if setting.strip() else f"{line}\n"


def _scalar(value: str) -> str:
    """Return a string as a YAML scalar, quoted if needed."""
    import yaml

    written: str = yaml.safe_dump(value, width=1_000_000, allow_unicode=True)
    return written.removesuffix("\n").removesuffix("\n...")
