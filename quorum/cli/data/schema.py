"""`quorum data schema`: prints or writes the JSON Schemas of events, and validates a producer's events."""

import gzip
import sys
import zlib
from collections import Counter
from collections.abc import Iterator
from functools import cache
from io import BufferedReader
from pathlib import Path
from time import time_ns
from typing import Annotated

import typer

from quorum.cli.options import ignore_options, refuse_options
from quorum.cli.overwriting import Force, users_word
from quorum.cli.printing import fail, print_columns, say
from quorum.display.choices import one_of
from quorum.display.output import json_text
from quorum.schemas.errors import ArchiveError, QuorumError, RefusedError

SHOWN_REFUSALS = 50
"""Maximum number of refusals printed; the rest are counted."""


def schema(
    ctx: typer.Context,
    event: Annotated[
        str, typer.Argument(metavar="[EVENT]", help="Name of an event type. Omit it to list all types.")
    ] = "",
    validate: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE", help="Validate this file, which has one JSON event per line. It may be gzipped (.gz)."
        ),
    ] = None,
    out: Annotated[Path | None, typer.Option(metavar="DIR", help="Write all schemas to DIR/schemas/.")] = None,
    check: Annotated[
        bool, typer.Option("--check", help="With --out: write nothing, and exit 1 if a file is out of date.")
    ] = False,
    force: Force = False,
) -> None:
    """Print an event's JSON Schema, or validate a file of events.

    --validate applies the checks that Quorum applies to incoming events: types, bounds, unknown fields, and timestamps
    in the future. For each invalid event, it prints the line, the field and the reason. The exit code is 1 if any event
    is invalid.

    \b
    Examples:
      quorum data schema BarClosed
      quorum data schema --validate events.jsonl
      quorum data schema --out docs
    """
    if sum(map(bool, (event, validate, out))) > 1:
        raise QuorumError("EVENT, --validate and --out are separate tasks; give one of them")
    if out is not None:
        with users_word(force=force):
            _export(out, check=check)
        return
    refuse_options(ctx, "a command without --out", "check")
    ignore_options(ctx, "a command without --out", "force")
    if validate is not None:
        _validate(validate)
    elif event:
        sys.stdout.write(_schemas()[one_of(_schemas(), event, "event")])
    else:
        from quorum.schemas.topics import EVENT_TYPES, TOPIC_OF

        print_columns((kind.__name__, f"topic {TOPIC_OF[kind]}") for kind in EVENT_TYPES)


def _export(out: Path, *, check: bool) -> None:
    from quorum.files.overwriting import check_overwrite, loss_of_edits
    from quorum.files.written import remember

    schemas = out / "schemas"
    expected = {schemas / f"{name}.json": text for name, text in _schemas().items()}
    outdated = [path for path, text in expected.items() if not path.is_file() or path.read_text("utf-8") != text]
    surplus = [path for path in sorted(schemas.glob("*.json")) if path not in expected and _is_ours(path)]
    if check:
        if outdated or surplus:
            fail(*(f"{path} is out of date; run `quorum data schema --out {out}`" for path in (*outdated, *surplus)))
        say(f"{out}: {len(expected)} files are up to date")
        return
    foreign = [path.name for path in outdated if path.is_file() and not _is_ours(path)]
    edits = loss_of_edits(schemas, [path.name for path in (*outdated, *surplus)])
    check_overwrite(schemas, f"has other files named {', '.join(foreign)}" if foreign else edits)
    try:
        schemas.mkdir(parents=True, exist_ok=True)
        for path in outdated:
            path.write_text(expected[path], encoding="utf-8")
        for path in surplus:
            path.unlink()
    except OSError as error:
        raise ArchiveError(f"{out} cannot be written: {error.strerror}") from None
    remember(expected)
    say(f"{out}: {len(outdated)} of {len(expected)} files written, {len(surplus)} removed")


def _is_ours(path: Path) -> bool:
    """Return whether a file is the schema of one of Quorum's events. The folder may have the user's own as well."""
    try:
        return b'"$id": "urn:quorum:event:' in path.read_bytes()
    except OSError:
        return False


def _validate(file: Path) -> None:
    from quorum.schemas.checks import check as check_event
    from quorum.schemas.codec import decode
    from quorum.schemas.topics import EVENT_TYPES, TOPIC_OF

    counts: Counter[type] = Counter()
    refused = 0
    now = time_ns()
    try:
        with gzip.open(file, "rb") if file.suffix == ".gz" else file.open("rb") as lines:
            for number, line in enumerate(_lines(lines), 1):
                try:
                    event = decode(line)
                    check_event(event, now)
                except RefusedError as error:
                    refused += 1
                    if refused <= SHOWN_REFUSALS:
                        sys.stderr.write(f"{file}:{number}: {error}\n")
                else:
                    counts[type(event)] += 1
    except (OSError, EOFError, zlib.error) as error:
        raise ArchiveError(f"{file} cannot be read: {error}") from None
    if refused > SHOWN_REFUSALS:
        sys.stderr.write(f"{file}: {refused - SHOWN_REFUSALS:,} more refusals\n")
    say(*(f"{counts[kind]:>12,}  {kind.__name__} (topic {TOPIC_OF[kind]})" for kind in EVENT_TYPES if counts[kind]))
    say(f"{file}: {counts.total():,} events are valid, {refused:,} are refused")
    if refused:
        fail()


def _lines(stream: gzip.GzipFile | BufferedReader) -> Iterator[bytes]:
    """Yield lines without line endings. Oversized lines are cut just above the limit, so that `decode` refuses them."""
    from quorum.schemas.codec import MAX_RECORD_BYTES
    from quorum.schemas.dialects import frame_length

    while line := stream.readline(MAX_RECORD_BYTES + 2):
        while len(line) <= frame_length(line) and (more := stream.readline(MAX_RECORD_BYTES + 2)):
            line += more  # a byte of the schema's id is 10, as a line break is
        rest = line
        while rest and not rest.endswith(b"\n"):
            rest = stream.readline(MAX_RECORD_BYTES)
        yield line.removesuffix(b"\n").removesuffix(b"\r")


@cache
def _schemas() -> dict[str, str]:
    """Return the JSON Schema of each event, by its name."""
    from quorum.books.docstrings import event_docs
    from quorum.schemas.jsonschema import schema_of
    from quorum.schemas.topics import EVENT_TYPES

    docs = event_docs()
    return {kind.__name__: json_text(schema_of(kind, docs)) for kind in EVENT_TYPES}
