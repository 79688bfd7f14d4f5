"""Finds a live book among all logs that this machine knows: embedded ones in any folder, and Kafka's.

Every command that addresses a live book calls `log_of` or `live_logs`, and has the option `--log`, which skips the
search. Once a variable states a cluster or a folder, a place that is only remembered never gets a command.
"""

import os
import socket
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from importlib.util import find_spec
from operator import attrgetter
from pathlib import Path
from typing import TYPE_CHECKING, Literal, NamedTuple

import typer

from quorum.cli.printing import tell
from quorum.files.user_folders import BOOK_LOG, books_folder, is_books_folder_stated, kafka_notes, log_folders
from quorum.runtime.background import in_background
from quorum.runtime.namesakes import Activity, most_active, outranking
from quorum.schemas.errors import KafkaError, QuorumError

if TYPE_CHECKING:
    from quorum.streams.event_log import EventLog
    from quorum.streams.kafka_log import KafkaLog
    from quorum.streams.transports.kafka.settings import Kafka

KAFKA = "kafka"
HURRIED_S = 3.0
"""How long Kafka may take to answer while a book of the name runs on this machine. The command may be its kill."""
PATIENT_S = 20.0
"""The same while none runs here, so that a slow cluster does not lose its book to a stale log."""
TELLTALE_TOPICS = "risk-decisions", "verdict-requests", "paper-fills", "paper-accounts"
"""A broker with one of these is Quorum's. Any other system may have topics called `orders` or `alerts`."""


class _Command(NamedTuple):
    """A command's `--log`, and the logs that it has found, so that it asks only once."""

    option: str
    logs: dict[str, EventLog]


class _Candidate(NamedTuple):
    address: str
    activity: Activity


class Places(NamedTuple):
    """The addresses of some logs."""

    folders: list[str]
    clusters: list[str]

    @property
    def addresses(self) -> list[str]:
        """The folders, and then the clusters."""
        return [*self.folders, *self.clusters]


_command = ContextVar[_Command | None]("command", default=None)


@contextmanager
def searching(option: str) -> Iterator[None]:
    """Within the block, which is one command, use the log that `option` names. If it is empty, search."""
    with _command.set(_Command(option, {})):
        yield


def is_searching() -> bool:
    """Return whether this command addresses a book wherever it runs. One that starts a book knows its log."""
    return _command.get() is not None


def named_log() -> str:
    """Return the value of this command's `--log`; empty if it has none."""
    command = _command.get()
    return command.option if command else ""


def is_kafka_chosen() -> bool:
    """Return whether the environment names a cluster. New books then start there."""
    return any(os.environ.get(f"QUORUM_KAFKA_{name}") for name in ("BOOTSTRAP", "NAMESPACE"))


def log_of(book: str) -> EventLog:
    """Return the event log of a live book, or the Kafka on which it would start. Raises QuorumError.

    A book that runs wins over a stopped one of the same name, and that over a retired one. The user breaks a tie.
    A stated place is never passed over for a remembered one.
    """
    command = _command.get() or _Command("", {})
    if book not in command.logs:
        command.logs[book] = open_log(named_logs(command.option, book)[0] if command.option else _search(book))
    return command.logs[book]


def live_logs() -> list[EventLog]:
    """Return all logs with live books; at least one. Raises QuorumError.

    A cluster that cannot be asked is left out with a remark, unless there is nothing else.
    """
    if option := named_log():
        return list(map(open_log, named_logs(option)))
    folders = list(map(str, log_folders()))
    clusters = known_clusters()
    if not folders and len(clusters) <= 1:
        return [open_log(clusters[0] if clusters else _last_resort())]
    return list(map(open_log, [*folders, *answering(clusters)] or clusters[:1]))


def known_clusters(book: str = "") -> list[str]:
    """Return the addresses of the clusters that may have a book, or any book.

    They are the one in the environment. Without one, they are a broker on this machine, and those on which this user
    has started the book.
    """
    usual = [KAFKA] if is_kafka_chosen() or _local_broker() in ("ours", "silent") else []
    noted = [address for address in _noted_clusters(book) if _fits_environment(address)]
    if usual and noted:
        noted = [address for address in noted if address != _usual_address()]
    return [*usual, *noted]


def _noted_clusters(book: str) -> list[str]:
    return list(dict.fromkeys(note.address for note in kafka_notes(book)))


def _fits_environment(address: str) -> bool:
    """Return whether a cluster is the one that the environment states, or it states none.

    `quorum live --kafka HOST` takes the brokers from its option and the namespace from the variable.
    """
    if not is_kafka_chosen():
        return True
    if os.environ.get("QUORUM_KAFKA_BOOTSTRAP"):
        return address == _usual_address()
    return address.partition("/")[2] == os.environ["QUORUM_KAFKA_NAMESPACE"]


def own_places(book: str = "") -> Places:
    """Return the logs that may get a command. If the environment states a place, they are those where it starts books.

    `quorum paper` uses the books folder even if a cluster is stated, so that folder always counts.
    """
    if not (is_kafka_chosen() or is_books_folder_stated()):
        return Places(list(map(str, log_folders(book))), known_clusters(book))

    own_folder = books_folder().resolve()
    folders = [str(folder) for folder in log_folders(book) if folder.parent == own_folder]
    noted_here = {note.address for note in kafka_notes(book) if note.path.parent == own_folder}
    clusters = [each for each in known_clusters(book) if is_kafka_chosen() or each in (KAFKA, *noted_here)]
    return Places(folders, clusters)


def remembered_places(book: str, own: Places) -> Places:
    """Return the other logs in which this user has started a book, or any book."""
    own_clusters = {*own.clusters, _usual_address()} if KAFKA in own.clusters and kafka_notes(book) else own.clusters
    return Places(
        [str(folder) for folder in log_folders(book) if str(folder) not in own.folders],
        [address for address in _noted_clusters(book) if address not in own_clusters],
    )


def answering(clusters: Sequence[str]) -> list[str]:
    """Return those clusters that answer within seconds and have Quorum's topics. Remark on those that don't answer."""
    answers = _ask(clusters, _has_books, HURRIED_S)
    return [address for address in clusters if answers.get(address)]


def books_on(address: str) -> list[str]:
    """Return the names of a cluster's books that have not retired. Raises KafkaError."""
    if not _has_books(address):
        return []
    from quorum.schemas.topics import PARTITIONS
    from quorum.streams.transports.kafka.reading import newest_checkpoint
    from quorum.streams.workers.sequencer.registry import loaded_registry

    # A book whose settings are lost or unreadable still has its journal, and still takes a kill.
    event_log = _kafka_log(address)
    checkpoints = [in_background(partial(newest_checkpoint, event_log.kafka, number)) for number in range(PARTITIONS)]
    registry = loaded_registry(event_log)
    names = {book.name for book in registry.books}.union(*(checkpoint.result().seqs for checkpoint in checkpoints))
    return sorted(names - registry.retired)


def open_log(address: str) -> EventLog:
    """Return the log at an address that `--log` takes. Raises KafkaError for an invalid QUORUM_KAFKA_* setting."""
    from quorum.streams.supervisor.monitoring import logs

    if is_cluster(address):
        event_log = _kafka_log(address)
        logs.configure_command(secrets=[event_log.kafka.password])
        return event_log
    from quorum.streams.transports.embedded.log import EmbeddedLog

    logs.configure_command()
    return EmbeddedLog(Path(address))


def is_cluster(address: str) -> bool:
    """Return whether an address is Kafka's, and not a folder."""
    return address.partition(":")[0] == KAFKA


def _search(book: str) -> str:
    """Return the address of the log that a book's name means."""
    own = own_places(book)
    remembered = remembered_places(book, own)
    if len(own.addresses) <= 1 and not remembered.addresses:
        return own.addresses[0] if own.addresses else _last_resort(book)

    candidates = _candidates(book, own, PATIENT_S)
    if not any(candidate.activity == Activity.RUNNING for candidate in candidates):
        others = outranking(candidates, _candidates(book, remembered, HURRIED_S), attrgetter("activity"))
        if others:
            raise _runs_elsewhere(book, own, others)

    leading = most_active(candidates, attrgetter("activity"))
    if len(leading) > 1:
        return _chosen_by_user(book, leading)
    if leading:
        return leading[0].address
    return own.clusters[0] if own.clusters else _last_resort(book)


def _candidates(book: str, places: Places, patience_s: float) -> list[_Candidate]:
    """Return what a book does in each of these places. Clusters get `patience_s`, unless it runs in a folder."""
    from quorum.streams.transports.embedded.activity import activity_in_folder

    local = [_Candidate(folder, activity_in_folder(Path(folder))) for folder in places.folders]
    runs_here = any(candidate.activity == Activity.RUNNING for candidate in local)
    return [*local, *_on_clusters(book, places.clusters, HURRIED_S if runs_here else patience_s)]


def _runs_elsewhere(book: str, own: Places, others: Sequence[_Candidate]) -> QuorumError:
    """Build the error for a book that does not run where the environment says, but is known in other places."""
    stated = [_usual_address()] if is_kafka_chosen() else []
    stated += [str(books_folder())] if is_books_folder_stated() else []
    elsewhere = [candidate.address for candidate in others]
    options = " or ".join(map(_as_option, [*own.addresses, *elsewhere]))
    return QuorumError(
        f"{book} does not run in {' or '.join(stated)}, which your environment states, but there is a book of that name"
        f" in {' and in '.join(elsewhere)}; choose with {options}",
        code="book_elsewhere",
        stated=stated,
        elsewhere=elsewhere,
    )


def _as_option(address: str) -> str:
    """Return the option that chooses a log. A final slash overrules the environment's namespace with none."""
    lacks_namespace = address.startswith(f"{KAFKA}:") and "/" not in address
    return f"--log {address}{'/' if lacks_namespace and os.environ.get('QUORUM_KAFKA_NAMESPACE') else ''}"


def _on_clusters(book: str, clusters: Sequence[str], patience_s: float) -> list[_Candidate]:
    """Return what a book does on each cluster, as far as that can be learned in `patience_s` seconds."""
    # Until a cluster answers, a book that was started on it counts as stopped, and so ties with a stale log.
    noted = {note.address for note in kafka_notes(book)}
    if KAFKA in clusters and noted and _usual_address() in noted:
        noted.add(KAFKA)
    activities = {address: Activity.STOPPED if address in noted else Activity.ABSENT for address in clusters}

    def inquire(address: str) -> None:
        for activity in _activities_on(address, book):
            activities[address] = activity

    _ask(clusters, inquire, patience_s)
    return [_Candidate(address, activities[address]) for address in clusters]


def _activities_on(address: str, book: str) -> Iterator[Activity]:
    """Yield what a book does on a cluster, each time that more is known. The time may end before the last answer."""
    if not _has_books(address):
        yield Activity.ABSENT
        return
    from quorum.streams.transports.kafka.reading import newest_checkpoint
    from quorum.streams.transports.kafka.settings import partition_of
    from quorum.streams.workers.sequencer.registry import loaded_registry

    event_log = _kafka_log(address)
    registry = loaded_registry(event_log)
    if book in registry.retired:
        yield Activity.RETIRED
        return

    # A book whose settings are lost or unreadable still has its journal, and still takes a kill.
    is_listed = any(settings.name == book for settings in registry.books)
    if not is_listed and book not in newest_checkpoint(event_log.kafka, partition_of(book)).seqs:
        yield Activity.ABSENT
        return

    # It counts as running until it is known that no worker has it.
    yield Activity.RUNNING
    with event_log.watcher() as watcher:
        if view := watcher.overview.books.get(book):
            yield Activity.in_state(view.state(time.time_ns()))


def _ask[T](clusters: Sequence[str], question: Callable[[str], T], patience_s: float) -> dict[str, T]:
    """Ask all clusters at once, and return the answers that come in time. Remark on the others."""
    until = time.monotonic() + patience_s
    pending = {address: in_background(partial(question, address)) for address in clusters}
    answers = {}
    for address, answer in pending.items():
        try:
            answers[address] = answer.result(max(0.0, until - time.monotonic()))
        except Exception as error:  # noqa: BLE001 - nothing about Kafka may keep a kill from a book on this machine
            reason = error if isinstance(error, QuorumError) else f"no answer from {address} in {patience_s:g} s"
            tell(f"Kafka could not be asked, so its books are left out: {reason}")
    return answers


def _has_books(address: str) -> bool:
    """Return whether a cluster has Quorum's topics. Raises KafkaError if it does not say."""
    from quorum.connectors.extras import not_installed

    if find_spec("confluent_kafka") is None:
        raise KafkaError(not_installed("confluent_kafka"))
    kafka = _kafka_log(address).kafka
    if (broker := _kind_of_broker(kafka)) == "silent":
        raise KafkaError(f"no broker answers at {kafka.bootstrap}, or it refuses the login")
    return broker == "ours"


def _chosen_by_user(book: str, candidates: Sequence[_Candidate]) -> str:
    """Ask which book is meant. Raises QuorumError without a terminal, even with --yes, which chooses nothing."""
    addresses = [candidate.address for candidate in candidates]
    if not sys.stdin.isatty():
        options = " or ".join(map(_as_option, addresses))
        raise QuorumError(f"{len(addresses)} logs have a book named {book}; choose one with {options}")
    numbered = {str(number): address for number, address in enumerate(addresses, 1)}
    sys.stderr.write(f"{len(addresses)} logs have a book named {book}:\n")
    sys.stderr.writelines(f"  {number}  {_as_option(address)}\n" for number, address in numbered.items())
    answer = ""
    while answer not in numbered:
        answer = typer.prompt(f"Which one ({'/'.join(numbered)})?", prompt_suffix=" ", err=True).strip()
    return numbered[answer]


def named_logs(option: str, book: str = "") -> list[str]:
    """Return the addresses that `--log` means: a cluster, a book's folder, or those in a folder of books."""
    if is_cluster(option):
        namespace = os.environ.get("QUORUM_KAFKA_NAMESPACE")
        names_only_brokers = option != KAFKA and "/" not in option.rpartition("://")[2]
        return [f"{option}/{namespace}" if namespace and names_only_brokers else option]
    named = Path(option).expanduser().resolve()
    folders = [folder for folder in (named, *sorted(named.glob("*/"))) if (folder / BOOK_LOG).is_file()]
    if addresses := [str(folder) for folder in folders if book in ("", folder.name)]:
        return addresses
    what = f"the log of {book}" if book else "a book's log"
    raise QuorumError(f"--log {option}: this is not {what}; give its folder, `kafka` or kafka:HOST:PORT")


def _last_resort(book: str = "") -> str:
    """Return Kafka's default address, whose own error says the most. Raises QuorumError if that would mislead."""
    from quorum.connectors.extras import not_installed

    if others := sorted({folder.name for folder in log_folders()}):
        raise QuorumError(f"no book {book!r} is running; running books: {', '.join(others)}")
    no_book = f"there is no book in {books_folder()}"
    if find_spec("confluent_kafka") is None:
        raise QuorumError(f"{no_book}, and for books on Kafka, {not_installed('confluent_kafka')}")
    if _local_broker() == "foreign":
        advice = "start a book, or name its cluster in QUORUM_KAFKA_BOOTSTRAP and QUORUM_KAFKA_NAMESPACE"
        raise KafkaError(f"{no_book}, and the local broker lacks Quorum's topics; {advice}")
    return KAFKA


def _kafka_log(address: str) -> KafkaLog:
    """Return the log at `kafka`, which the environment describes, or at `kafka:BROKERS[/NAMESPACE]`."""
    from msgspec.structs import replace

    from quorum.streams.kafka_log import KafkaLog
    from quorum.streams.transports.kafka.settings import Kafka, kafka_from

    if address == KAFKA:
        return KafkaLog(kafka_from())
    bootstrap, _, namespace = address.partition(":")[2].partition("/")
    configured = Kafka(bootstrap=os.environ.get("QUORUM_KAFKA_BOOTSTRAP") or bootstrap)
    is_same_cluster = configured.brokers == Kafka(bootstrap=bootstrap).brokers
    login = kafka_from() if is_same_cluster else Kafka()  # one cluster's password must not go to another
    return KafkaLog(replace(login, bootstrap=bootstrap, namespace=namespace))


def _usual_address() -> str:
    """Return the full address of the cluster that `kafka` means. No secret is fetched for that."""
    from quorum.streams.transports.kafka.settings import Kafka

    stated = {name: os.environ.get(f"QUORUM_KAFKA_{name.upper()}") for name in ("bootstrap", "namespace")}
    return Kafka(bootstrap=stated["bootstrap"] or Kafka().bootstrap, namespace=stated["namespace"] or "").address


def _local_broker() -> Literal["none", "ours", "foreign", "silent"]:
    """Return what listens at Kafka's default address. A `silent` one may be busy, need a login, or be no broker."""
    from quorum.streams.transports.kafka.settings import kafka_from

    try:
        kafka = kafka_from()
    except KafkaError:
        return "silent"  # the invalid setting is reported when Kafka is asked
    host, _, port = kafka.bootstrap.rpartition(":")
    with socket.socket() as probe:
        probe.settimeout(1.0)
        if find_spec("confluent_kafka") is None or probe.connect_ex((host, int(port))):
            return "none"
    try:
        return _kind_of_broker(kafka)
    except KafkaError:
        return "silent"


def _kind_of_broker(kafka: Kafka) -> Literal["ours", "foreign", "silent"]:
    from quorum.streams.transports.kafka.cluster import ABSENT_TIMEOUT_S, TOPIC_ABSENT, TOPIC_NOT_AUTHORIZED, Cluster

    refused = Cluster(kafka).topic_errors(map(kafka.name, TELLTALE_TOPICS), ABSENT_TIMEOUT_S)
    if len(refused) < len(TELLTALE_TOPICS) or TOPIC_NOT_AUTHORIZED in refused.values():
        return "ours"
    return "foreign" if TOPIC_ABSENT in refused.values() else "silent"
