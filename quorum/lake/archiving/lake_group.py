"""Gives each lake a consumer group of its own, in which its archivers share the partitions.

The group's name is stored in the lake, so it does not depend on how the lake's address is spelled or mounted. A copy of
a lake starts with the same name. To tell the two apart, archivers commit the head of a partition's chain along with its
offset. A lake that lacks a committed manifest is not the one that its writer has, and takes a new name.
"""

import secrets
from collections.abc import Collection
from contextlib import suppress
from logging import getLogger
from typing import Annotated

import msgspec
from confluent_kafka import TopicPartition

from quorum.connectors.store.protocol import Store, get_all
from quorum.lake.format.chain_elements import ChainHead, digest_of
from quorum.schemas.codec import UNREADABLE, encode
from quorum.schemas.errors import StoreError
from quorum.schemas.migrations.lakes import unstored_group
from quorum.streams.transports.kafka.consumer_groups import group_commits
from quorum.streams.transports.kafka.permissions import ARCHIVER_GROUP, LAKE_GROUP_PREFIX
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.wire import PartitionId

GROUP_KEY = "archiver.json"
log = getLogger("quorum.archiver")


class _GroupFile(msgspec.Struct, frozen=True):
    """Content of `archiver.json`."""

    group: Annotated[str, msgspec.Meta(pattern=rf"^({ARCHIVER_GROUP}|{LAKE_GROUP_PREFIX}[0-9a-z-]{{1,64}})\Z")]


class LakeGroup:
    """The consumer group that a lake named when this object was made."""

    def __init__(self, kafka: Kafka, store: Store) -> None:
        """Read the group's name from the lake, which gets one if it has none. Raises StoreError."""
        self._kafka = kafka
        self._store = store
        self.name = ensure_group_name(store)
        self._verified_heads: set[ChainHead] = set()

    def renew_if_shared(self, places: Collection[PartitionId]) -> bool:
        """Give the lake a new group if another lake uses this one. Return whether its archivers must change groups.

        They must also if another archiver has renewed the name. `places` are the partitions that others may have.
        Raises StoreError or KafkaException.
        """
        is_shared = self._has_commits_of_another_lake(places)
        if ensure_group_name(self._store) != self.name:
            return True
        if is_shared:
            self._store.put(GROUP_KEY, encode(_GroupFile(_new_name())))
            log.warning(
                "another lake, such as a copy, uses this lake's consumer group; this one takes a new group",
                extra={"lake": self._store.where, "group": self._kafka.name(self.name)},
            )
        return is_shared

    def _has_commits_of_another_lake(self, places: Collection[PartitionId]) -> bool:
        """Return whether the group has committed a manifest that this lake lacks, in one of these partitions."""
        commits = group_commits(self._kafka, self.name, places)
        heads = {head for commit in commits.values() if (head := _head_in(commit))}
        new_heads = list(heads - self._verified_heads)
        manifests = get_all(self._store, [head.manifest for head in new_heads])
        if any(digest_of(data or b"") != head.sha256 for head, data in zip(new_heads, manifests, strict=True)):
            return True
        self._verified_heads = heads
        return False


def ensure_group_name(store: Store) -> str:
    """Return the name of a lake's consumer group, and store one first if it has none. Raises StoreError."""
    data = store.get(GROUP_KEY)
    if data is None:
        name = unstored_group(has_manifests=bool(store.folders("manifests/"))) or _new_name()
        store.create(GROUP_KEY, encode(_GroupFile(name)))
        data = store.get(GROUP_KEY)  # another archiver may have been first
    try:
        return msgspec.json.decode(data or b"", type=_GroupFile).group
    except UNREADABLE as error:
        raise StoreError(f"{store.where}/{GROUP_KEY}: {error}; delete it, and an archiver writes it again") from None


def commit_of(place: PartitionId, offset: int, head: ChainHead | None) -> TopicPartition:
    """Return the commit that says how far a partition is archived, and with which manifest its chain ends."""
    return TopicPartition(*place, offset, encode(head).decode() if head else "")


def _head_in(commit: TopicPartition) -> ChainHead | None:
    """Return the head in a commit's metadata. It has none before the first segment, or if an older release made it."""
    with suppress(*UNREADABLE):
        return msgspec.json.decode(commit.metadata or "", type=ChainHead)
    return None


def _new_name() -> str:
    return LAKE_GROUP_PREFIX + secrets.token_hex(8)
