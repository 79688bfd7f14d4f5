"""`quorum new`: writes a starter book."""

import os
import re
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from quorum.cli.book.trusting import owning_book, trusting
from quorum.cli.options import MODEL_FORMS, Overrides, ignore_options, refuse_options
from quorum.cli.overwriting import Force, users_word
from quorum.cli.prerequisites import models_of_options, modules_of_tickers, require_installed
from quorum.cli.printing import say, tell
from quorum.runtime.bundled import FOLDERS

if TYPE_CHECKING:
    from quorum.morning.successor import Choice

_NO_SHORTS = (
    "spot is not shorted, because that takes a margin account: if the rule wants a short"
    " position, the book stays flat. To allow shorts, set `shortable: true` in {file}."
)


def new(
    ctx: typer.Context,
    book: Annotated[Path, typer.Argument(metavar="BOOK.yaml|FILE.py|examples|docs", help="What to write.")],
    ticker: Annotated[
        list[str] | None,
        typer.Option(help="Download data for this stock or coin, such as NVDA, BTC or SOL/USDT@binance. Repeatable."),
    ] = None,
    model: Annotated[
        list[str] | None,
        typer.Option(
            help="A model that votes. Repeatable. With --from FOLDER, name a row of its league; the default is all of"
            f" the daily job. With --ticker: {MODEL_FORMS}"
        ),
    ] = None,
    start: Annotated[
        str,
        typer.Option(
            "--from",
            metavar="FOLDER|DAY",
            help="A folder of `quorum ask` to trade on from. With --ticker: the first day, by default 90 days before"
            " --to, or five years without --model.",
        ),
    ] = "",
    end: Annotated[str, typer.Option("--to", help="With --ticker: the day after the last day. Default: today.")] = "",
    news: Annotated[
        list[str] | None,
        typer.Option(
            help="With --ticker: the news source (alpaca, finnhub, gdelt or yahoo). Default: those whose API keys are"
            " set, or else gdelt, with yahoo as its backup."
        ),
    ] = None,
    called: Annotated[
        str, typer.Option("--name", help="With --ticker: the name to search the news for, such as Nvidia.")
    ] = "",
    shadow: Annotated[
        bool,
        typer.Option("--shadow", help="With --from FOLDER: the job's other models keep answering, without a vote."),
    ] = False,
    venue: Annotated[
        str, typer.Option(help="With --from FOLDER: where your account is. Name alpaca, or an exchange such as kraken.")
    ] = "",
    hold: Annotated[
        list[str] | None,
        typer.Option(metavar="SYMBOL=QUANTITY", help="With --from FOLDER: as for `quorum ask`. Default: the job's."),
    ] = None,
    cash: Annotated[
        str,
        typer.Option(metavar="AMOUNT", help="With --from FOLDER: your cash beside what you hold. Default: the job's."),
    ] = "",
    instrument: Annotated[
        list[str] | None,
        typer.Option(help="Instrument to trade, as SYMBOL@venue. Repeatable. Default: all in the archive."),
    ] = None,
    mode: Annotated[
        str, typer.Option(help="How the vote and the rule combine: consensus (the default), override or advisory.")
    ] = "",
    rule: Annotated[
        str,
        typer.Option(
            help="Your strategy file, or a name from `quorum strategy list`. Without --mode, it trades without voters."
        ),
    ] = "",
    archive: Annotated[
        str,
        typer.Option(
            help="The data to fit the book to: a folder or s3://BUCKET/PREFIX. Pass '' for a book without data."
        ),
    ] = "archive",
    like: Annotated[
        Path | None, typer.Option(metavar="BOOK.yaml|RUN", help="Copy the settings of this book or run.")
    ] = None,
    overrides: Overrides = None,
    full: Annotated[
        bool, typer.Option("--full", help="Write out every setting, with its default and a comment.")
    ] = False,
    force: Force = False,
) -> None:
    """Write a starter book: the YAML file that describes what to trade and how.

    The book is fitted to your imported data (the archive), which determines its instruments, bar length, currency, time
    limits and voters. All of these voters work offline, and without news only the price-based voter is used. A book
    with voters also gets risk limits and breakers, and does not short spot instruments. A book whose rule trades alone
    gets no limits.

    The command also writes book.schema.json, with which an editor can complete and check settings. If the instruments
    would make the book longer than 30 lines, they go into BOOK.instruments.yaml.

    The Python files that the command writes become trusted, as does a file in the working folder that you name with
    --rule or --model. They run without a question, also after edits, and can read your API keys. No other file is
    trusted. See docs/security.md.

    Example: quorum new my.yaml --archive runs/archive --instrument BTC/USDT@binance --mode advisory

    With --ticker and --model, the command downloads daily prices, news and financial statements into archives/BOOK, and
    writes a book in which the models' vote decides. No model is called yet. Without --model, it downloads only prices,
    and fits a starter book to them. See docs/models.md.

    Example: quorum new nvda.yaml --ticker NVDA --rule sma_cross

    Example: quorum new nvda.yaml --ticker NVDA --from 2025-01-01 --model anthropic:claude-haiku-4-5

    --from FOLDER writes the book that trades on from `quorum ask`, with your holdings and their stops. Its league
    continues the folder's. --venue adds the account with its limits, and each real entry then waits for your
    confirmation. See docs/tutorials/ticker.md.

    Example: quorum new real.yaml --from ask --model claude-haiku-4-5 --shadow --venue alpaca

    --like copies the settings of another book or run, except for `accounts`. A book that is written with --like or
    --set has no comments.

    Example: quorum new small.yaml --like runs/btc --set risk.order_pct=5

    If the name ends in .py, the command writes a strategy file instead, as a copy of --rule (default: rsi_reversion).

    Example: quorum new mine.py --rule rsi_reversion

    The name `examples` writes a folder of sample data, books and programs, and the name `docs` writes the
    documentation. Files that already exist there are kept.

    Example: quorum new examples
    """
    if book.name in FOLDERS:
        from quorum.cli.book.examples import write_bundled

        ignore_options(ctx, f"`quorum new {book.name}`", *ctx.params.keys() - {"book"})
        ctx.with_resource(trusting(write_bundled(book)))
        return

    from quorum.books.files import build_book
    from quorum.books.fitting import fitted_to
    from quorum.books.overrides import assignments
    from quorum.books.starter import book_yaml, shortened, write_book
    from quorum.files.strict_yaml import parse_yaml

    ctx.with_resource(users_word(force=force))
    _grant_trust(ctx, book, [rule, *(model or [])], Path(start, "book.yaml") if start and not ticker else like)
    if book.suffix == ".py":
        from quorum.cli.book.strategy import write_strategy

        ignore_options(ctx, "a strategy file", *ctx.params.keys() - {"book", "rule", "force"})
        write_strategy(book, rule or "rsi_reversion")
        return
    name = re.sub(r"[^a-z0-9]+", "-", book.stem.lower()).strip("-")[:63]
    if start and not ticker:
        from quorum.morning.successor import Choice

        _write_successor(ctx, book, name, Choice(model or [], shadow, venue.lower(), hold or [], cash))
        return
    refuse_options(ctx, "a book without --from FOLDER", "shadow", "venue", "hold", "cash")
    if ticker:
        refuse_options(ctx, "--ticker", "instrument", "archive", "like")
        require_installed("live", models_of_options(model or []), modules_of_tickers(ticker))
        from quorum.cli.book.ticker import TickerOptions, download_only_prices, write_ticker_book

        request = TickerOptions(ticker, called, model or [], news or [], start, end)
        if model:
            refuse_options(ctx, "--ticker with --model", "mode", "rule", "overrides")
            ignore_options(ctx, "--ticker with --model", "full")
            write_ticker_book(book, name, request)
            return
        ignore_options(ctx, "--ticker without --model, which downloads no news", "news", "called")
        archive, instrument = download_only_prices(book, name, request)
    else:
        refuse_options(ctx, "a book without --ticker", "model", "end")
        ignore_options(ctx, "a book without --ticker", "news", "called")
    if like:
        refuse_options(ctx, "--like", "instrument", "mode", "rule", "archive")
        _write_like(ctx, book, name, like, overrides or [])
        return
    rule = _seen_from(book, rule) if rule.endswith(".py") else rule
    fitted = fitted_to(archive, instrument or [], str(assignments(overrides or []).get("currency", "")))
    write = partial(book_yaml, name, fitted, mode, _seen_from(book, archive), file=book.name, rule=rule, full=full)
    built = build_book(parse_yaml(write()), book, is_sample=True) if rule else None
    text = write(has_portfolio=bool(built and built.has_portfolio))
    if overrides:
        _write_changed(book, parse_yaml(text), overrides)
        return
    files = {book: text} if full else shortened(book, text)
    write_book(files)
    say(*(f"{path}" for path in files))
    if built and not built.has_portfolio and not all(each.shortable for each in built.instruments if each.traded):
        tell(_NO_SHORTS.format(file=list(files)[-1]))


def _grant_trust(ctx: typer.Context, file: Path, named: list[str], copied_from: Path | None) -> None:
    ctx.with_resource(trusting([file], named))
    if file.suffix != ".py":
        ctx.with_resource(owning_book(file, copied_from))


def _write_successor(ctx: typer.Context, book: Path, name: str, choice: Choice) -> None:
    given = ctx.params
    own = {"book", "start", "model", "shadow", "venue", "hold", "cash", "overrides", "force"}
    refuse_options(ctx, "--from FOLDER", *given.keys() - own - {"full"})
    ignore_options(ctx, "--from FOLDER", "full")
    require_installed("live", {})
    from quorum.cli.book.successor import write_successor

    write_successor(book, name, Path(given["start"]), choice, given["overrides"] or [])


def _write_like(ctx: typer.Context, book: Path, name: str, like: Path, overrides: list[str]) -> None:
    from quorum.books.copying import copied, require_data, settings_like
    from quorum.books.overrides import assignments

    ignore_options(ctx, "--like", "full")
    if like.is_dir() and "archive" not in assignments(overrides):
        require_data(like)
    _write_changed(book, copied(settings_like(like, book.parent), name), overrides)


def _write_changed(book: Path, data: dict[str, Any], overrides: list[str]) -> None:
    from quorum.books.copying import settings_yaml
    from quorum.books.files import build_book
    from quorum.books.overrides import assignments
    from quorum.books.starter import write_book
    from quorum.schemas.book.idle import without_dropped
    from quorum.schemas.book.parse import with_values

    data = with_values(data, assignments(overrides))
    written = without_dropped(data, build_book(data, book))
    write_book({book: settings_yaml(written)})
    say(book)


def _seen_from(book: Path, archive: str) -> str:
    """Return a path as the book names it: relative to the book's folder, unless absolute or on S3."""
    from quorum.connectors.store.protocol import S3_PREFIX

    if not archive or archive.startswith(S3_PREFIX) or Path(archive).is_absolute():
        return archive
    return Path(os.path.relpath(archive, book.parent)).as_posix()
