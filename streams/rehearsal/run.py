"""Runs a dress rehearsal: on separate topics, with all services in this process, from an archive to a log."""

import secrets
import threading
from collections.abc import Callable
from contextlib import ExitStack

from msgspec import structs

from quorum.agents.consensus.chart import PromptDataNeeds
from quorum.archive.reader.archive import open_archive
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.replay.pace import WallPacer
from quorum.replay.provenance import this_provenance
from quorum.replay.settings import BacktestOptions, Progress
from quorum.replay.warm_up import Past
from quorum.runs.replacing import new_run
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError, KafkaError
from quorum.schemas.events.market import SeriesPublished
from quorum.series.quoted import QUOTED
from quorum.streams.hosting.agent_services import DeskService
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.export import Exported, export
from quorum.streams.rehearsal.stage import RehearsalExecutor, RehearsalSequencer
from quorum.streams.rehearsal.strategy import RehearsalStrategy
from quorum.streams.supervisor.restart_loop import Threads, WorkerService
from quorum.streams.transports.kafka.admin import create_topics, delete_topics
from quorum.streams.transports.kafka.settings import FOREVER, Kafka, partition_of
from quorum.streams.workers.gateway.gateway import KafkaGateway

END_S = 30.0


def rehearse(
    kafka: Kafka,
    book: Book,
    settings: BacktestOptions,
    on_progress: Callable[[Progress], None],
    stopping: threading.Event,
) -> Exported:
    """Play an archive through Kafka and write its log to `settings.out`, as a local replay does, but without a report.

    The topics are deleted at the end. `stopping` ends the run between two records; the log up to there is written.
    Raises ArchiveError if the archive is unusable, KafkaError if a service fails or does not respond.
    """
    strategy = _rehearsal_strategy(book, settings)
    input_description = settings.replayed()  # which archive and time range; this runs nothing
    with new_run(settings.out, book, input_description, stopping.is_set) as out, ExitStack() as stack:
        source = open_archive(settings.archive, book, settings.start_ns, settings.end_ns)

        # A replay reads fundamentals beside its journal, so a rehearsal could not give the same result.
        prompt_charts = strategy.desk.cached(PromptDataNeeds)  # the strategy runs on a replica of the book's desk
        fundamentals = prompt_charts.optional_series  # a prompt's only optional series are company figures
        if any(isinstance(event, SeriesPublished) and event.name in fundamentals for event in source.series()):
            raise BookError("questions with fundamentals cannot be rehearsed; omit --engine, or run `quorum live`")
        recorded_verdicts = RecordedVerdicts.load(settings.verdicts) if settings.verdicts else RecordedVerdicts()

        rehearsal_kafka = _create_temporary_topics(kafka, book.name)
        stack.callback(delete_topics, rehearsal_kafka)

        def report_progress(now: int, record_count: int) -> None:
            on_progress(Progress(*source.span, now, record_count))

        sequencer = RehearsalSequencer(rehearsal_kafka, strategy, source, on_progress=report_progress)
        if settings.speed is not None:
            sequencer.pacer = WallPacer(settings.speed, on_wait=lambda: None)
        services: dict[str, WorkerService] = {
            "executor": RehearsalExecutor(rehearsal_kafka, partition_of(book.name), book),
            "gateway": KafkaGateway(rehearsal_kafka, [book], rehearsal=recorded_verdicts),
            "desk": DeskService(rehearsal_kafka, "", [book]),
            "sequencer": sequencer,
        }
        _run(services, sequencer.done, stopping)

        # The run's folder gets the log, and the settings and software versions that produced it.
        exported = export(KafkaLog(rehearsal_kafka), book.name, out, book=book, market_data=False)
        input_description.write(out)
        this_provenance().write(out)
        return exported


def _rehearsal_strategy(book: Book, settings: BacktestOptions) -> RehearsalStrategy:
    """Return the book's strategy for a rehearsal, or raise BookError if the book cannot be rehearsed.

    A rehearsal must give the same result as a replay. So it refuses the inputs that a replay reads beside its journal.
    """
    if book.retrieves:
        raise BookError("a book with documents cannot be rehearsed; omit --engine, or run `quorum live`")

    # The series in `QUOTED`, such as the spread, are computed from the journal's quotes. Any other is imported.
    strategy = RehearsalStrategy(book)
    used_series = {*strategy.host.series, *strategy.desk.cached(PromptDataNeeds).series}
    if used_series.difference(QUOTED):
        raise BookError("a book that reads a `series` cannot be rehearsed; omit --engine, or run `quorum live`")

    has_data_before_start = bool(Past(settings.archive, book, settings.start_ns))
    if has_data_before_start:
        raise BookError("a rehearsal cannot warm up on the prices before --from, as a replay does; omit --from")
    return strategy


def _create_temporary_topics(kafka: Kafka, book_name: str) -> Kafka:
    """Create topics in a new namespace, so that no live book reads the rehearsal's orders. Return their settings."""
    namespace = f"{kafka.namespace}rehearsal-{book_name}-{secrets.token_hex(4)}."
    rehearsal_kafka = structs.replace(kafka, namespace=namespace)
    create_topics(structs.replace(rehearsal_kafka, retention_days=FOREVER))  # old records would expire at once
    return rehearsal_kafka


def _run(services: dict[str, WorkerService], done: threading.Event, stopping: threading.Event) -> None:
    """Run all services until the archive is finished or one of them fails."""
    with Threads(END_S) as threads:
        for name, service in services.items():
            threads.run_once(name, service)
        while not (done.is_set() or stopping.is_set() or threads.failures):
            done.wait(0.1)
    for name, error in threads.failures.items():
        raise KafkaError(f"the rehearsal's {name} failed: {type(error).__name__}: {error}") from error
