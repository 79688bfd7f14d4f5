"""`quorum ops lake`: sets up, verifies and compacts a lake, and builds bars, topics and tables from the log."""

import sys
from datetime import date
from pathlib import Path
from time import time_ns
from typing import Annotated, Literal

import typer

from quorum.cli.live_connection import cluster
from quorum.cli.options import ignore_options, pairs, refuse_options
from quorum.cli.overwriting import Force, users_word
from quorum.cli.printing import fail, interruptible, say
from quorum.runs.time_span import parse_time
from quorum.schemas.errors import QuorumError, StoreError

NOT_SHOWN = (
    "This cannot detect that the newest segments were removed together with their head: save the heads elsewhere "
    "(--save-heads) and check against them next time (--heads)."
)
Lake = Annotated[str, typer.Argument(help="The lake: a folder or s3://BUCKET/PREFIX.", metavar="LAKE")]
Topics = Annotated[list[str] | None, typer.Option("--topic", help="Only this topic; repeatable.")]
commands = typer.Typer(help="Maintain a lake, the permanent copy of all topics.", rich_markup_mode=None)


@commands.command("verify")
def verify(
    lake: Lake,
    topics: Topics = None,
    deep: Annotated[bool, typer.Option("--deep", help="Also read and check every record.")] = False,
    heads: Annotated[
        list[str] | None,
        typer.Option("--head", help="A hash that the lake must still contain, as TOPIC/PARTITION=SHA. Repeatable."),
    ] = None,
    heads_file: Annotated[
        Path | None, typer.Option("--heads", help="Check against the hashes that --save-heads wrote to this file.")
    ] = None,
    save: Annotated[
        Path | None, typer.Option("--save-heads", help="Save each partition's newest hash to this file.")
    ] = None,
    force: Force = False,
) -> None:
    """Verify that a lake is complete and unchanged.

    The exit code is 1 if anything was changed, lost, added or reordered.

    Each partition's files form a hash chain, whose newest hash is called its head. Save the heads outside the lake, and
    pass them to the next check. Only then can it detect that the lake was cut short or replaced as a whole.

    Example: quorum ops lake verify s3://bucket/lake --heads heads.json --save-heads heads.json
    """
    from quorum.connectors.store.opening import open_store
    from quorum.display.console import counted_progress
    from quorum.lake.format.verify import read_heads, save_heads
    from quorum.lake.format.verify import verify as prove

    known = read_heads(heads_file, topics or []) if heads_file else {}
    known |= pairs("--head", heads, "TOPIC/PARTITION=SHA, as in --head journal/3=0a1b…")
    with interruptible("nothing was verified"), counted_progress("verifying") as progress:
        report = prove(open_store(lake), topics=topics or [], deep=deep, heads=known, progress=progress)
    what = f"{report.segments:,} segments, {report.rows:,} records, {report.files:,} files, {report.bytes:,} bytes"
    if count := len(report.faults):
        say(*report.faults, f"NOT intact: {count:,} fault{'s' if count > 1 else ''} in {what}")
        fail()
    say(f"intact: {what}")
    if save is not None:
        with users_word(force=force):
            save_heads(save, report.heads, known)
    if not known:
        say(NOT_SHOWN)


@commands.command("status")
def status(lake: Lake, topics: Topics = None) -> None:
    """Show the size, offsets and time range of each topic.

    If QUORUM_KAFKA_BOOTSTRAP or QUORUM_KAFKA_NAMESPACE is set, the command also shows how long records have been
    waiting on Kafka to be copied to the lake. The exit code is then 1 if the copying of a partition cannot be
    continued.

    Example: quorum ops lake status s3://bucket/lake --topic journal
    """
    from quorum.cli.ops.lake_status import print_status

    print_status(lake, topics or [])


@commands.command("compact")
def compact(
    lake: Lake,
    topics: Topics = None,
    before: Annotated[
        str | None,
        typer.Option("--to", help="Merge only hours that end by this time, in UTC. Default: all past hours."),
    ] = None,
) -> None:
    """Merge the small files of past hours.

    Afterwards, the lake has one file for each hour, event type and partition.

    Example: quorum ops lake compact s3://bucket/lake --to 2026-01-01
    """
    from quorum.connectors.store.opening import open_store
    from quorum.display.console import counted_progress
    from quorum.lake.format.chains import partitions_of
    from quorum.lake.format.compact import compact as merge

    store = open_store(lake)
    until = min(parse_time(before) or time_ns(), time_ns())
    merges = files = 0
    places = partitions_of(store, topics or [])
    with interruptible("finished merges are complete"), counted_progress("compacting") as progress:
        for done, (topic, partition) in enumerate(places, 1):
            merged = merge(store, topic, partition, until)
            merges = merges + merged.merges
            files = files + merged.files
            progress(done, len(places))
    say(f"{lake}: {files:,} files merged into {merges:,}")


@commands.command("setup")
def setup(
    ctx: typer.Context,
    lake: Lake,
    kms_key: Annotated[str, typer.Option(help="ID or ARN of a KMS key. Default: S3-managed keys.")] = "",
    lock: Annotated[
        Literal["none", "governance", "compliance"],
        typer.Option(
            help="S3 Object Lock mode. It protects decisions, orders, fills and the journal from deletion for seven"
            " years."
        ),
    ] = "none",
    athena: Annotated[
        str | None,
        typer.Option(
            metavar="DATABASE", help="Only print the SQL that creates the lake's tables in this Athena database."
        ),
    ] = None,
) -> None:
    """Set a lake's encryption, Object Lock and bucket lifecycle.

    The command applies the settings that the object store supports, and lists the others. It fails if you ask for
    --lock or --kms-key and the store does not support that.

    Example: quorum ops lake setup s3://bucket/lake --lock governance

    With --athena, the command only prints SQL that creates tables in Amazon Athena. It neither reads nor changes the
    lake. The tables need no Glue crawler.

    Example: quorum ops lake setup s3://bucket/lake --athena quorum > tables.sql
    """
    if athena is not None:
        from quorum.lake.sql.ddl import ddl

        refuse_options(ctx, "--athena", "kms_key", "lock")
        sys.stdout.write(ddl(lake, athena))
        return
    from quorum.connectors.store.opening import apply_policy
    from quorum.connectors.store.policy import NO_ENCRYPTION, Policy

    policy = Policy(encryption="aws:kms" if kms_key else "AES256", kms_key=kms_key, lock="" if lock == "none" else lock)
    lacks = apply_policy(lake, policy)
    encryption = "none" if NO_ENCRYPTION in lacks else policy.encryption
    say(f"{lake}: set up (encryption {encryption}, lock {lock})")
    say(*(f"this store lacks {feature}" for feature in lacks))


@commands.command("build")
def build(
    lake: Lake,
    start: Annotated[str, typer.Option("--from", metavar="DAY", help="First day in UTC, such as 2024-01-31.")] = "",
    end: Annotated[str, typer.Option("--to", metavar="DAY", help="End in UTC, exclusive.")] = "",
) -> None:
    """Build bars and indicators from ticks, and sentiment from texts.

    The command writes bars of 1m, 5m and 1h, their indicators, and hourly sentiment to the lake's folder processed/.
    Repeat it as the lake grows: the same records always give identical files. To backtest on these bars, use
    LAKE/processed as the archive.

    Example: quorum ops lake build s3://bucket/lake --from 2024-01-01 --to 2024-02-01
    """
    from quorum.connectors.store.opening import open_store
    from quorum.display.console import Console
    from quorum.lake.processed.build import build as make
    from quorum.lake.processed.indicators import build_indicators
    from quorum.strategies.indicator_columns import IndicatorColumns

    first, last = (_day(text) if text else None for text in (start, end))
    left = "finished days have their bars, but may lack indicators"
    with interruptible(left), Console(file=sys.stderr).status("building") as shown:
        store = open_store(lake)
        report = make(store, first, last, lambda day: shown.update(f"built {day}"))
        shown.update("computing indicators")
        files = report.files + build_indicators(store, IndicatorColumns, first)
    rows = ", ".join(f"{count:,} {what}" for what, count in sorted(report.rows.items())) or "no finished period"
    say(f"{lake}: {rows}, in {files:,} files")
    if late := {name: count for name, count in report.late.items() if count}:
        counts = ", ".join(f"{count:,} of {name}" for name, count in late.items())
        say(f"trades that arrived too late for their bar: {counts}")


@commands.command("restore")
def restore(
    lake: Annotated[
        str | None,
        typer.Argument(
            help="The lake: a folder or s3://BUCKET/PREFIX. Optional if you restore only `fills`.", metavar="[LAKE]"
        ),
    ] = None,
    topics: Topics = None,
    namespace: Annotated[
        str | None,
        typer.Option(
            help="Prefix for the names of the restored topics, such as `restored.`. Default: QUORUM_KAFKA_NAMESPACE."
        ),
    ] = None,
) -> None:
    """Restore a lake's topics to Kafka.

    The command verifies the lake, and then restores every record with its key, value, headers, timestamp, partition and
    offset. The target topics must be empty, unless you are continuing an interrupted restore. Their retention is set to
    unlimited.

    Example: quorum ops lake restore s3://bucket/lake --topic journal --namespace restored.

    For books that Quorum executes at a real venue, records that are missing from the topic `fills` are then recovered
    from the book's journal. If only `fills` was lost, you therefore need no lake.

    Example: quorum ops lake restore --topic fills
    """
    from quorum.schemas.topics import FILLS

    if lake is None and topics != [FILLS]:
        raise QuorumError("name the lake; only `--topic fills` can be restored without one")
    from quorum.cli.ops.lake_restore import restore_cluster

    restore_cluster(lake, topics or [], namespace)


@commands.command("postgres")
def postgres(
    ctx: typer.Context,
    dsn: Annotated[
        str,
        typer.Argument(
            metavar="DSN", help="Connection string of the database. Put the password in PGPASSWORD or ~/.pgpass."
        ),
    ],
    runs: Annotated[
        list[Path] | None, typer.Argument(metavar="[RUN]...", help="Run folders to load instead of the live books.")
    ] = None,
    once: Annotated[bool, typer.Option("--once", help="Exit at the current end of the log.")] = False,
    rebuild: Annotated[
        bool, typer.Option("--rebuild", help="Replace the rows of the live books in one transaction, then exit.")
    ] = False,
    allow_gaps: Annotated[
        bool, typer.Option("--allow-gaps", help="Continue if Kafka has deleted records, and list them in ml.gaps.")
    ] = False,
) -> None:
    """Copy predictions, outcomes and decisions to PostgreSQL.

    Predictions, outcomes, decisions and risk events are written to the schema `ml`, each exactly once. By default, the
    command follows the live books on Kafka until you stop it. Given run folders, it loads those runs, replaces any
    earlier rows of theirs, and exits.

    \b
    Examples:
      quorum ops lake postgres postgresql://quorum@localhost/trading
      quorum ops lake postgres dbname=trading out/demo/run
    """
    from quorum.streams.workers.postgres.database import connect

    if runs:
        from quorum.runs.rundir import open_run
        from quorum.streams.workers.postgres.tables import project_run

        refuse_options(ctx, "run folders", "rebuild")
        ignore_options(ctx, "run folders", "once", "allow_gaps")
        for run in runs:
            open_run(run)
        with connect(dsn) as connection:
            for run in runs:
                say(project_run(connection, run))
        return

    from quorum.streams.supervisor.monitoring import logs
    from quorum.streams.supervisor.shutdown import stop_on_signal
    from quorum.streams.workers.postgres.projector import Projector, follow

    kafka = cluster()
    if once or rebuild:
        with connect(dsn) as connection:
            say(Projector(connection, kafka, allow_gaps=allow_gaps).catch_up(rebuild=rebuild))
    else:
        logs.configure("projector", secrets=[kafka.password])
        with stop_on_signal() as stopping:
            follow(dsn, kafka, stopping, allow_gaps=allow_gaps)


def _day(text: str) -> date:
    try:
        return date.fromisoformat(text)
    except ValueError:
        raise StoreError(f"{text!r} is not a date; write 2024-01-31") from None
