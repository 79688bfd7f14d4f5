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
from quorum.schemas.book.starter import BOOK
from quorum.schemas.errors import BookError

INSTRUMENT = """\
  - id: {id}
    lot_size: {lot_size}  # quantity step
    tick_size: {tick_size}  # price step
    min_notional: 10  # smallest order, in the book's currency
    multiplier: 1  # currency per unit of price and quantity: 1 for spot
    shortable: true  # false: long or flat only
"""
SPOT = "    kind: spot  # or perpetual, or future (docs/orders.md)\n"
DERIVATIVE = """\
    kind: {kind}  # spot, perpetual or future (docs/orders.md)
    leverage: 1  # notional per unit of margin; `risk` sets the size
    margin_mode: cross  # isolated: a position can lose only its own margin
    maintenance_margin_pct: 0.5  # of the notional; with less margin the venue liquidates
"""
FUTURE = """\
    expiry: "{expiry}"  # end of trading, in UTC; compare it with the venue's
    close_before_expiry_min: 1440  # closed, and not entered again, this long before
    roll_to: ""  # the book's future that takes over the position then
"""
COMMENT_COLUMN = 46
MODES: dict[str, str] = {
    "consensus": "enter when vote and rule agree, exit when the vote turns",
    "override": "like consensus, but a very confident vote acts at once",
    "advisory": "the rule trades; the vote may veto an entry",
}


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
    archive, or without an archive, only the price-based voter is asked. No voter needs a network.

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
        settings |= {"asked": "[]", "asked_says": "none, so the rule trades alone"}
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
            + _kind_yaml(each.id)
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


def _kind_yaml(instrument: str) -> str:
    """Return the settings for the kind of instrument that an id names."""
    from quorum.schemas.book.instrument import implied_by

    implied = implied_by(instrument)
    return (DERIVATIVE + (FUTURE if "expiry" in implied else "")).format(**implied) if implied else SPOT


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
