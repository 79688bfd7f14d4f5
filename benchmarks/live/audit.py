"""Archives a namespace to an S3 double, and times the audit of its book."""

import json
import subprocess
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import pytest
from prometheus_client.parser import text_string_to_metric_families

from benchmarks.live.deployment import Deployment
from benchmarks.live.workload import BOOK
from benchmarks.universe import measured
from tests.support.s3 import moto_server, new_lake

FLUSH_EVERY_S = 5


class Audit(NamedTuple):
    """The journal records that an audit has checked, and its processor time."""

    records: int
    seconds: float


@contextmanager
def lake_on_s3() -> Iterator[str]:
    """Yield the address of an empty lake. Programs that start within the block can reach it."""
    with (
        TemporaryDirectory(prefix="quorum-lake-") as folder,
        pytest.MonkeyPatch.context() as patch,
        moto_server() as url,
    ):
        yield new_lake(url, patch, Path(folder))


def _archived_messages(deployment: Deployment) -> Counter[str]:
    """Return how many messages the running archiver has added to the lake, by topic."""
    families = text_string_to_metric_families(deployment.page("archiver", "metrics") or "")
    samples = [sample for family in families if family.name == "quorum_archived_records" for sample in family.samples]
    return Counter({sample.labels["topic"]: int(sample.value) for sample in samples})


def archive(deployment: Deployment, lake: str, in_lake: Counter[str]) -> Counter[str]:
    """Run an archiver until the lake has what the observer has seen.

    `in_lake` is at least the number of messages by topic that the lake has already. Return the new numbers.
    """
    missing = deployment.observer.messages - in_lake
    deployment.start_worker("archiver", "--lake", lake, "--every", FLUSH_EVERY_S)
    deployment.expect("the archiver to catch up", lambda: _archived_messages(deployment) >= missing)
    deployment.expect("the archiver's other topics", deployment.is_quiet)
    deployment.stop("archiver")

    # A stop writes further messages, which no metric shows any more. The observer gets a moment to see them too.
    deployment.expect("the roles to rest", deployment.is_quiet)
    return deployment.observer.messages.copy()


@contextmanager
def _empty_cache() -> Iterator[None]:
    with TemporaryDirectory(prefix="quorum-cache-") as folder, pytest.MonkeyPatch.context() as patch:
        patch.setenv("QUORUM_CACHE_DIR", folder)
        yield


def audit(deployment: Deployment, lake: str) -> Audit:
    """Audit the book with an empty cache. End the benchmark if the audit fails."""
    command = deployment.command("audit", lake, "--book", BOOK, "--json")
    with _empty_cache():
        used = measured(*command)
    if deployment.setup.profiles:
        with _empty_cache():  # a run of its own, because the profiler's time would count
            subprocess.run([*deployment.profiler("audit"), "--", *command], check=False, capture_output=True)  # noqa: S603
    return Audit(json.loads("".join(used.printed))["journal_entries"], used.seconds)
