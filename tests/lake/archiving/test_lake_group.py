"""Which consumer group a lake has."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from quorum.connectors.store.protocol import FolderStore
from quorum.lake.archiving import lake_group
from quorum.lake.archiving.lake_group import GROUP_KEY, LakeGroup, commit_of, ensure_group_name
from quorum.lake.format.chain_elements import ChainHead
from quorum.lake.format.manifests import ManifestChain
from quorum.schemas.errors import StoreError
from quorum.streams.transports.kafka.permissions import GROUP, rights_of
from quorum.streams.transports.kafka.settings import Kafka

PLACE = ("ticks", 0)


def write_segment(store: FolderStore, end: int) -> ChainHead | None:
    chain = ManifestChain(store, *PLACE)
    chain.commit(0, end, [])
    return chain.head


def test_a_new_lake_gets_a_group_that_archivers_may_join_and_alerts_may_see(tmp_path: Path) -> None:
    store = FolderStore(tmp_path / "a")
    name = ensure_group_name(store)
    write_segment(store, 10)
    assert ensure_group_name(store) == name != ensure_group_name(FolderStore(tmp_path / "b"))
    for rights in rights_of("archiver"), rights_of("alerts"):
        assert any(right.kind == GROUP and right.is_prefix and name.startswith(right.name) for right in rights)


def test_a_lake_of_an_older_release_keeps_its_group(tmp_path: Path) -> None:
    write_segment(FolderStore(tmp_path), 10)
    assert ensure_group_name(FolderStore(tmp_path)) == "archiver"


@pytest.mark.parametrize("content", [b"", b'{"group": "desk"}'])
def test_refuses_a_file_without_an_archivers_group(tmp_path: Path, content: bytes) -> None:
    (tmp_path / GROUP_KEY).write_bytes(content)
    with pytest.raises(StoreError, match="delete it"):
        ensure_group_name(FolderStore(tmp_path))


def test_all_archivers_of_a_lake_leave_a_group_that_writes_elsewhere(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    committed = Mock()
    monkeypatch.setattr(lake_group, "group_commits", committed)
    store = FolderStore(tmp_path / "a")
    group, of_second_archiver = LakeGroup(Kafka(), store), LakeGroup(Kafka(), store)

    for head in None, write_segment(store, 10):
        committed.return_value = {PLACE: commit_of(PLACE, 10, head)}
        assert not group.renew_if_shared([PLACE])

    committed.return_value = {PLACE: commit_of(PLACE, 20, write_segment(FolderStore(tmp_path / "b"), 20))}
    assert group.renew_if_shared([PLACE])
    new_name = ensure_group_name(store)
    assert of_second_archiver.renew_if_shared([PLACE])
    assert ensure_group_name(store) == new_name != group.name
