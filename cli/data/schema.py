"""`quorum data schema`: prints or writes the JSON Schemas of events, and validates a producer's events."""

from __future__ import annotations

import gzip
import sys
import zlib
from collections import Counter
from collections.abc import Iterator
from difflib import get_close_matches
from io import BufferedReader
from pathlib import Path
from time import time_ns
from typing import Annotated

import typer

from quorum.cli.options import refuse_options
from quorum.output import json_text
from quorum.schemas.errors import ArchiveError, QuorumError, RefusedError

FAILED = 1
SHOWN_REFUSALS = 50
"""Maximum number of refusals printed; the rest are counted."""


def schema(
    ctx: typer.Context,
    event: Annotated[str, typer.Argument(metavar="[EVENT]", help="An event's name; omit it to list them.")] = "",
    validate: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Validate JSON lines, one event per line; may be gzipped (.gz).")
    ] = None,
    out: Annotated[Path | None, typer.Option(metavar="DIR", help="Write all schemas to DIR/schemas/.")] = None,
    check: Annotated[
        bool, typer.Option("--check", help="With --out: write nothing, and exit 1 if a file is out of date.")
    ] = False,
) -> None:
    """Print an event's JSON Schema, or validate a file of events.

    --validate checks types, bounds, unknown fields and times, which must not be in the future, as Quorum's readers do.
    Each refusal names line, event, field and reason. It exits with 1 if any event is refused.

    \b
    Examples:
      quorum data schema BarClosed
      quorum data schema --validate events.jsonl
      quorum data schema --out docs
    """
    if sum(map(bool, (event, validate, out))) > 1:
        raise QuorumError("EVENT, --validate and --out are separate tasks; give one of them")
    if out is not None:
        _export(out, check=check)
        return
    refuse_options(ctx, "a command without --out", "check")
    if validate is not None:
        _validate(validate)
    elif event:
        _show(event)
    else:
        from quorum.schemas.topics import EVENT_TYPES, TOPIC_OF

        sys.stdout.writelines(f"{kind.__name__:28}topic {TOPIC_OF[kind]}\n" for kind in EVENT_TYPES)


def _export(out: Path, *, check: bool) -> None:
    expected = _documents()
    schemas = out / "schemas"
    outdated = [out / name for name, text in expected.items() if _text_of(out / name) != text]
    surplus = [path for path in sorted(schemas.glob("*.json")) if f"schemas/{path.name}" not in expected]
    if check:
        for path in (*outdated, *surplus):
            sys.stderr.write(f"quorum: {path} is out of date; run `quorum data schema --out {out}`\n")
        if outdated or surplus:
            raise typer.Exit(FAILED)
        sys.stdout.write(f"{out}: {len(expected)} files are up to date\n")
        return
    try:
        schemas.mkdir(parents=True, exist_ok=True)
        for path in outdated:
            path.write_text(expected[path.relative_to(out).as_posix()], encoding="utf-8")
        for path in surplus:
            path.unlink()
    except OSError as error:
        raise ArchiveError(f"{out} cannot be written: {error.strerror}") from None
    sys.stdout.write(f"{out}: {len(outdated)} of {len(expected)} files written, {len(surplus)} removed\n")


def _show(event: str) -> None:
    from quorum.connectors.files.docstrings import event_docs
    from quorum.schemas.jsonschema import schema_of
    from quorum.schemas.topics import EVENT_TYPES

    kinds = {kind.__name__: kind for kind in EVENT_TYPES}
    if event not in kinds:
        close = get_close_matches(event, kinds, n=1, cutoff=0.5)
        hint = f"did you mean {close[0]}?" if close else f"the events are {', '.join(kinds)}"
        raise QuorumError(f"there is no event {event!r}; {hint}")
    sys.stdout.write(json_text(schema_of(kinds[event], event_docs())))


def _validate(file: Path) -> None:
    from quorum.schemas.checks import check as check_event
    from quorum.schemas.codec import decode

    counts: Counter[str] = Counter()
    refused = 0
    now = time_ns()
    try:
        with _opened(file) as lines:
            for number, line in enumerate(_lines(lines), 1):
                try:
                    event = decode(line)
                    check_event(event, now)
                except RefusedError as error:
                    refused += 1
                    if refused <= SHOWN_REFUSALS:
                        sys.stderr.write(f"{file}:{number}: {error}\n")
                else:
                    counts[type(event).__name__] += 1
    except (OSError, EOFError, zlib.error) as error:
        raise ArchiveError(f"{file} cannot be read: {error}") from None
    if refused > SHOWN_REFUSALS:
        sys.stderr.write(f"{file}: {refused - SHOWN_REFUSALS:,} more refusals\n")
    _print_counts(file, counts, refused)
    if refused:
        raise typer.Exit(FAILED)


def _print_counts(file: Path, counts: Counter[str], refused: int) -> None:
    from quorum.schemas.topics import EVENT_TYPES, TOPIC_OF

    for kind in EVENT_TYPES:
        if counts[kind.__name__]:
            sys.stdout.write(f"{counts[kind.__name__]:>12,}  {kind.__name__} (topic {TOPIC_OF[kind]})\n")
    sys.stdout.write(f"{file}: {counts.total():,} events are valid, {refused:,} are refused\n")


def _opened(file: Path) -> gzip.GzipFile | BufferedReader:
    return gzip.open(file, "rb") if file.suffix == ".gz" else file.open("rb")


def _lines(stream: gzip.GzipFile | BufferedReader) -> Iterator[bytes]:
    """Yield lines without line endings. Oversized lines are cut just above the limit, so that `decode` refuses them."""
    from quorum.schemas.codec import MAX_RECORD_BYTES

    while line := stream.readline(MAX_RECORD_BYTES + 2):
        rest = line
        while rest and not rest.endswith(b"\n"):
            rest = stream.readline(MAX_RECORD_BYTES)
        yield line.removesuffix(b"\n").removesuffix(b"\r")


def _documents() -> dict[str, str]:
    """Return the text of each exported file, by its path relative to the output folder."""
    from quorum.connectors.files.docstrings import event_docs
    from quorum.schemas.jsonschema import schema_of
    from quorum.schemas.topics import EVENT_TYPES

    docs = event_docs()
    return {f"schemas/{kind.__name__}.json": json_text(schema_of(kind, docs)) for kind in EVENT_TYPES}


def _text_of(path: Path) -> str | None:
    return path.read_text(encoding="utf-8") if path.is_file() else None
