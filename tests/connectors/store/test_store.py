"""The contract that folder and bucket stores share, and how a bucket store handles network faults."""

import hashlib
import itertools
import random
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from botocore.exceptions import ClientError

from quorum.connectors.boto import new_session
from quorum.connectors.store import s3
from quorum.connectors.store.opening import apply_policy, open_store
from quorum.connectors.store.policy import NO_ENCRYPTION, NO_TIERING, Policy, load_policy
from quorum.connectors.store.protocol import FolderStore, Store
from quorum.connectors.store.s3 import NO_CONDITIONS, NO_DIGESTS, BucketSetup, S3Store
from quorum.schemas.errors import StoreError
from tests.support.faultproxy import Fault, FaultProxy
from tests.support.s3 import new_lake, on_servers, s3_client
from tests.support.system.store import MemoryStore
from tests.support.tiers import sized

DATA = bytes(range(256)) * 400


@pytest.fixture(params=["folder", "simulated", pytest.param("bucket", marks=pytest.mark.slow), "seaweedfs"])
def store(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Store:
    if request.param == "seaweedfs":
        return open_store(new_lake(request.getfixturevalue("seaweedfs"), monkeypatch, tmp_path))
    if request.param == "simulated":
        return MemoryStore({})
    return open_store(str(tmp_path / "lake") if request.param == "folder" else request.getfixturevalue("s3_lake"))


@pytest.fixture
def proxy(s3_lake: str, s3_server: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[FaultProxy]:
    """A proxy between the test's stores and S3, with short pauses between retries."""
    monkeypatch.setattr("botocore.retries.standard.ExponentialBackoff.delay_amount", lambda *_: 0.01)
    monkeypatch.setattr(s3, "PAUSE_S", 0.001)
    with FaultProxy(s3_server) as proxy:
        monkeypatch.setenv("AWS_ENDPOINT_URL_S3", proxy.url)
        yield proxy


def test_get_returns_what_put_stored(store: Store) -> None:
    assert store.get("a/b") is None
    for data in (b"", b"one", DATA):
        store.put("a/b", data)
        assert store.get("a/b") == data


def test_read_returns_a_range_up_to_the_end_of_the_object(store: Store) -> None:
    store.put("a", b"0123456789")
    assert store.read("a", 0, 10) == b"0123456789"
    assert store.read("a", 3, 4) == b"3456"
    assert store.read("a", 8, 10) == b"89"
    assert store.read("a", 3, 0) == b""
    assert store.read("a", 10, 5) == b""


def test_reading_a_range_of_a_missing_object_fails(store: Store) -> None:
    store.put("b", b"")
    with pytest.raises(StoreError, match="/a: "):
        store.read("a", 0, 1)


def test_create_does_not_overwrite_an_object(store: Store) -> None:
    assert store.create("a", b"first")
    assert not store.create("a", b"second")
    assert not store.create("a", b"first")
    assert store.get("a") == b"first"


def test_exactly_one_of_many_concurrent_creates_succeeds(store: Store) -> None:
    with ThreadPoolExecutor(8) as pool:
        made = list(pool.map(lambda n: store.create("a", b"%d" % n), range(16)))
    assert made.count(True) == 1
    assert store.get("a") == b"%d" % made.index(True)


def test_list_is_sorted_and_can_start_after_a_key(store: Store) -> None:
    keys = ["a/b/1", "a/b/10", "a/b/2", "a/b-", "a/c", "a/é", "b"]
    for key in reversed(keys):
        store.put(key, key.encode())
    ordered = sorted(keys, key=str.encode)
    assert [each.key for each in store.list("")] == ordered
    assert [each.key for each in store.list("a/b")] == [key for key in ordered if key.startswith("a/b")]
    assert [each.key for each in store.list("a/b/")] == ["a/b/1", "a/b/10", "a/b/2"]
    assert [each.key for each in store.list("a/b/", "a/b/1")] == ["a/b/10", "a/b/2"]
    assert [each.key for each in store.list("a/", "a/c")] == ["a/é"]
    assert list(store.list("c")) == []
    assert [each.size for each in store.list("a/b/")] == [5, 6, 5]


def test_a_tag_changes_with_the_content(store: Store) -> None:
    store.put("a", b"one")
    [before] = store.list("a")
    store.put("a", b"three")
    [after] = store.list("a")
    assert before.tag != after.tag


def test_folders_and_level_list_only_the_next_level(store: Store) -> None:
    for key in ("raw/b/x", "raw/a/y/z", "raw/c", "raw/é/1"):
        store.put(key, b"1")
    assert store.folders("raw/") == ["a", "b", "é"]
    assert store.folders("raw/c/") == []
    assert store.folders("none/") == []
    names, objects = store.level("raw/")
    assert names == ["a", "b", "é"]
    assert [each.key for each in objects] == ["raw/c"]
    assert store.level("") == (["raw"], [])


def test_delete_removes_an_object_and_may_be_repeated(store: Store) -> None:
    store.put("a", b"1")
    store.delete("a")
    store.delete("a")
    assert store.get("a") is None
    assert list(store.list("")) == []


def test_rejects_an_invalid_key(store: Store) -> None:
    calls = (store.get, store.delete, lambda key: store.put(key, b""), lambda key: store.create(key, b""))
    for call, key in itertools.product(calls, ["", "/a", "a/../b", "../a", "a/./b", "a//b", "a/"]):
        with pytest.raises(StoreError, match="is not a valid object key"):
            call(key)


@pytest.mark.slow
@on_servers()
def test_a_bucket_listing_of_several_pages_is_complete(s3_lake: str) -> None:
    store = S3Store(s3_lake)
    page = sized(10, nightly=1_000)
    store._client.meta.events.register(
        "provide-client-params.s3.ListObjectsV2", lambda params, **_: params.update(MaxKeys=page)
    )
    names = [f"{n:04}" for n in range(page + 15)]
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda name: store.put(f"a/{name}/x", b""), names))
    assert [each.key for each in store.list("a/")] == [f"a/{name}/x" for name in names]
    assert store.folders("a/") == names


@pytest.mark.slow
@on_servers()
def test_two_prefixes_of_a_bucket_are_separate_stores(s3_lake: str) -> None:
    one = open_store(s3_lake)
    other = open_store(f"{s3_lake}-2/")
    one.put("a", b"1")
    assert other.get("a") is None
    assert list(other.list("")) == []
    assert other.where == f"{s3_lake}-2"


@pytest.mark.parametrize(
    "where", ["s3://", "s3://a/b//c", "s3://key:secret@bucket/a", "s3://bucket/../a", "s3://b ü/a"]
)
def test_rejects_an_invalid_address_without_revealing_its_secret(where: str) -> None:
    with pytest.raises(StoreError, match="write an S3 address as s3://BUCKET or") as refused:
        open_store(where)
    assert "secret" not in str(refused.value)


@pytest.mark.slow
def test_objects_are_stored_encrypted_and_with_their_digest(s3_lake: str, s3_server: str) -> None:
    store = S3Store(s3_lake)
    store.put("a", DATA)
    assert store.create("b", DATA)
    for key in ("lake/a", "lake/b"):
        response = s3_client(s3_server).head_object(Bucket=store.bucket, Key=key)
        assert response["ServerSideEncryption"] == "AES256"
    [listed] = store.list("a")
    assert store.sha256("a", listed.tag) == hashlib.sha256(DATA).hexdigest()
    s3_client(s3_server).put_object(Bucket=store.bucket, Key="lake/foreign", Body=DATA)
    [foreign] = store.list("foreign")
    assert store.sha256("foreign", foreign.tag) is None


@pytest.mark.slow
@on_servers()
def test_reading_an_overwritten_object_by_its_old_tag_fails(s3_lake: str) -> None:
    store = S3Store(s3_lake)
    store.put("a", b"old")
    [listed] = store.list("a")
    assert store.read("a", 0, 3, listed.tag) == b"old"
    store.put("a", b"new")
    with pytest.raises(StoreError, match="was overwritten"):
        store.read("a", 0, 3, listed.tag)


# -- policy -----------------------------------------------------------------------------------------------------------


def test_a_lake_without_a_policy_uses_the_default(store: Store) -> None:
    assert load_policy(store) == Policy()


@pytest.mark.slow
def test_apply_policy_saves_the_policy_in_the_lake(s3_lake: str, tmp_path: Path) -> None:
    policy = Policy(retain_days={"fills": 10}, tier_after_days=90)
    for where in (s3_lake, str(tmp_path / "lake")):
        apply_policy(where, policy)
        assert load_policy(open_store(where)) == policy


@pytest.mark.slow
@on_servers("seaweedfs")
def test_setup_applies_what_seaweedfs_has_and_names_what_it_lacks(
    s3_lake: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("botocore.retries.standard.ExponentialBackoff.delay_amount", lambda *_: 0.001)
    assert apply_policy(s3_lake, Policy()) == [NO_DIGESTS, NO_TIERING]
    with pytest.raises(StoreError, match="leave out --kms-key"):
        apply_policy(s3_lake, Policy(encryption="aws:kms", kms_key="key-1"))
    assert load_policy(open_store(s3_lake)) == Policy(tier_after_days=0)
    assert [each.key for each in open_store(s3_lake).list("")] == ["lake.json"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("argument", "code", "lacks", "left"),
    [
        ("ServerSideEncryption", "NotImplemented", NO_ENCRYPTION, Policy(encryption="")),
        ("ServerSideEncryption", "", NO_ENCRYPTION, Policy(encryption="")),
        ("IfNoneMatch", "", NO_CONDITIONS, Policy()),
        ("LifecycleConfiguration", "InvalidStorageClass", NO_TIERING, Policy(tier_after_days=0)),
        ("LifecycleConfiguration", "AccessDenied", None, None),
    ],
)
def test_setup_names_a_feature_that_is_refused_or_ignored(
    s3_lake: str, argument: str, code: str, lacks: str | None, left: Policy | None
) -> None:
    def without_feature(params: dict[str, object], **_: object) -> None:
        if params.pop(argument, None) and code:
            raise ClientError({"Error": {"Code": code}}, "any")

    bucket = BucketSetup(s3_lake, Policy())
    bucket._client.meta.events.register("provide-client-params.s3", without_feature)
    if lacks is None:
        with pytest.raises(StoreError, match="access is denied"):
            bucket.apply()
        assert bucket.get("lake.json") is None
    else:
        assert (bucket.apply(), load_policy(bucket)) == ([lacks], left)


def test_a_folder_claims_no_encryption(tmp_path: Path) -> None:
    assert NO_ENCRYPTION in apply_policy(str(tmp_path), Policy())
    with pytest.raises(StoreError, match="leave out --kms-key"):
        apply_policy(str(tmp_path), Policy(encryption="aws:kms", kms_key="key-1"))


def test_rejects_an_invalid_policy_file(store: Store) -> None:
    store.put("lake.json", b'{"encrypted": false}')
    with pytest.raises(StoreError, match="unknown field `encrypted`"):
        load_policy(store)


@pytest.mark.slow
def test_apply_policy_preserves_foreign_lifecycle_rules(s3_lake: str, s3_server: str) -> None:
    client = s3_client(s3_server)
    bucket = s3_lake.split("/")[2]
    theirs = {"ID": "theirs", "Filter": {"Prefix": "x/"}, "Status": "Enabled", "Expiration": {"Days": 1}}
    client.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [theirs]})
    for days in (30, 60):
        apply_policy(s3_lake, Policy(tier_after_days=days))
    rules = {rule["ID"]: rule for rule in client.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"]}
    assert rules.keys() == {"theirs", "quorum:lake/"}
    assert rules["quorum:lake/"]["Filter"] == {"Prefix": "lake/"}
    assert rules["quorum:lake/"]["Transitions"] == [{"Days": 60, "StorageClass": "INTELLIGENT_TIERING"}]
    apply_policy(s3_lake, Policy(tier_after_days=0))
    assert [rule["ID"] for rule in client.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"]] == ["theirs"]


@pytest.mark.slow
def test_objects_are_encrypted_with_the_kms_key_of_the_policy(s3_lake: str, s3_server: str) -> None:
    apply_policy(s3_lake, Policy(encryption="aws:kms", kms_key="key-1"))
    store = S3Store(s3_lake)
    store.put("a", b"1")
    response = s3_client(s3_server).head_object(Bucket=store.bucket, Key="lake/a")
    assert (response["ServerSideEncryption"], response["SSEKMSKeyId"]) == ("aws:kms", "key-1")


@pytest.mark.slow
@on_servers()
def test_a_lock_policy_requires_a_bucket_with_object_lock(s3_lake: str, tmp_path: Path) -> None:
    with pytest.raises(StoreError, match="no Object Lock"):
        apply_policy(s3_lake, Policy(lock="governance"))
    assert load_policy(open_store(s3_lake)) == Policy()
    with pytest.raises(StoreError, match="folders have no Object Lock"):
        apply_policy(str(tmp_path / "lake"), Policy(lock="governance"))


@pytest.mark.slow
@on_servers()
def test_only_objects_under_retention_are_locked(s3_lake: str, s3_server: str) -> None:
    client = s3_client(s3_server)
    client.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    apply_policy("s3://locked/lake", Policy(lock="governance", retain_days={"fills": 100, "journal": 5}))
    store = open_store("s3://locked/lake")
    retained = ["raw/fills/year=2020/x.parquet", "manifests/fills/0000/1.json", "journal/b/x.parquet"]
    free = ["raw/ticks/year=2020/x.parquet", "manifests/fills/0000/1.plan", "manifests/fills/0000/head"]
    for key in retained + free:
        store.put(key, b"1")
    locked = {
        key: client.head_object(Bucket="locked", Key=f"lake/{key}").get("ObjectLockMode") for key in retained + free
    }
    assert locked == dict.fromkeys(retained, "GOVERNANCE") | dict.fromkeys(free)
    response = client.head_object(Bucket="locked", Key=f"lake/{retained[0]}")
    assert round((response["ObjectLockRetainUntilDate"] - response["LastModified"]).total_seconds() / 86_400) == 100


# -- errors -----------------------------------------------------------------------------------------------------------


@pytest.mark.slow
@on_servers()
def test_a_missing_bucket_is_named_in_the_error(s3_lake: str) -> None:
    store = open_store("s3://no-such-bucket-here/lake")
    for call in (lambda: store.get("a"), lambda: list(store.list("")), lambda: store.level("")):
        with pytest.raises(StoreError, match=r"s3://no-such-bucket-here/lake.*no such bucket; create it"):
            call()


@pytest.mark.slow
def test_aws_region_overrules_the_default_region_but_not_a_stated_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_DEFAULT_REGION", "us-west-2")
    monkeypatch.delenv("AWS_REGION", raising=False)
    assert new_session().region_name == "us-west-2"
    monkeypatch.setenv("AWS_REGION", "eu-central-1")
    assert (new_session().region_name, new_session("eu-west-1").region_name) == ("eu-central-1", "eu-west-1")


def test_missing_credentials_are_reported(s3_lake: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    with pytest.raises(StoreError, match="no credentials found; set AWS_ACCESS_KEY_ID"):
        open_store(s3_lake).get("a")


@pytest.mark.slow
def test_an_unreachable_endpoint_is_named_without_its_password(s3_lake: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("botocore.retries.standard.ExponentialBackoff.delay_amount", lambda *_: 0.001)
    monkeypatch.setenv("AWS_ENDPOINT_URL_S3", "http://user:hush@127.0.0.1:1")
    with pytest.raises(StoreError, match=r"http://127\.0\.0\.1:1 cannot be reached; check the network") as failed:
        open_store(s3_lake).get("a")
    assert "hush" not in str(failed.value)


@pytest.mark.slow
def test_a_token_that_the_store_quotes_is_hidden(
    proxy: FaultProxy, s3_lake: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AWS_SESSION_TOKEN", "hush")
    body = b"<Error><Code>Bad-hush</Code><Message>no token hush</Message></Error>"
    monkeypatch.setattr(proxy, "ask", lambda *_: (400, [("Content-Type", "application/xml")], body))
    with pytest.raises(StoreError, match="no token") as failed:
        open_store(s3_lake).get("a")
    assert "hush" not in str(failed.value)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("status", "code", "sentence"),
    [
        (403, "AccessDenied", "access is denied"),
        (403, "InvalidAccessKeyId", "the access key is unknown"),
        (403, "SignatureDoesNotMatch", "the signature was rejected"),
        (400, "ExpiredToken", "sign in again"),
        (400, "SomethingNew", "refused by the service: SomethingNew no$"),
    ],
)
def test_s3_error_codes_are_explained_in_words(
    proxy: FaultProxy, s3_lake: str, monkeypatch: pytest.MonkeyPatch, status: int, code: str, sentence: str
) -> None:
    body = f"<Error><Code>{code}</Code><Message>no</Message></Error>".encode()
    monkeypatch.setattr(proxy, "ask", lambda *_: (status, [("Content-Type", "application/xml")], body))
    with pytest.raises(StoreError, match=sentence):
        open_store(s3_lake).get("a")


# -- network faults ---------------------------------------------------------------------------------------------------


def turns(*faults: Fault) -> Callable[[str, str], Fault]:
    """Return a fault function that yields these faults in order, then none."""
    left = iter(faults)
    return lambda _method, _path: next(left, "")


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["503", "slow", "cut", "reset", "lost"])
def test_every_operation_survives_two_network_faults(proxy: FaultProxy, s3_lake: str, fault: Fault) -> None:
    store = S3Store(s3_lake, Policy())
    for call, expected in (
        (lambda: store.put("a", DATA), None),
        (lambda: store.get("a"), DATA),
        (lambda: store.read("a", 1000, 50_000), DATA[1000:51_000]),
        (lambda: store.create("b", DATA), True),
        (lambda: [each.key for each in store.list("")], ["a", "b"]),
        (lambda: store.delete("a"), None),
        (lambda: store.get("a"), None),
    ):
        proxy.fault = turns(fault, fault)
        assert call() == expected
    assert [each.fault for each in proxy.requests].count(fault) >= 7


@pytest.mark.slow
def test_create_succeeds_even_if_its_response_is_lost(proxy: FaultProxy, s3_lake: str) -> None:
    store = S3Store(s3_lake, Policy())
    proxy.fault = turns("lost")
    assert store.create("a", b"mine")
    proxy.fault = turns("lost")
    assert not store.create("a", b"theirs")
    assert store.get("a") == b"mine"


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["503", "cut", "reset"])
def test_a_persistent_network_fault_fails_without_a_partial_write(
    proxy: FaultProxy, s3_lake: str, fault: Fault
) -> None:
    store = S3Store(s3_lake, Policy())
    store.put("a", DATA)
    proxy.fault = lambda _method, _path: fault
    with pytest.raises(StoreError, match="try again later"):
        store.get("a")
    if fault != "cut":
        with pytest.raises(StoreError, match="try again later"):
            store.put("b", DATA)
        proxy.fault = lambda _method, _path: ""
        assert store.get("b") is None


@pytest.mark.slow
def test_random_network_faults_lose_and_truncate_no_objects(proxy: FaultProxy, s3_lake: str) -> None:
    store = S3Store(s3_lake, Policy())
    chance = random.Random(7)
    kinds: list[Fault] = ["503", "cut", "reset", "lost", "slow"]
    proxy.fault = lambda _method, _path: chance.choice(kinds) if chance.random() < 0.25 else ""
    put = {f"p/{n:03}": chance.randbytes(chance.randrange(40_000)) for n in range(60)}
    for key, data in put.items():
        for attempt in itertools.count():
            try:
                assert store.create(key, data) or attempt
                break
            except StoreError:
                assert attempt < 5
    proxy.fault = lambda _method, _path: ""
    assert {each.key: store.get(each.key) for each in store.list("p/")} == put


def test_a_failed_write_to_a_folder_leaves_no_partial_file(tmp_path: Path) -> None:
    store = FolderStore(tmp_path / "lake")
    store.put("a", b"1")
    with pytest.raises(StoreError, match="cannot be written"):
        store.put("a/b", b"1")
    assert [path.name for path in (tmp_path / "lake").rglob("*")] == ["a"]


@pytest.mark.parametrize("link", ["a", "a/b", "a/b/c"])
def test_a_folder_follows_a_link_at_any_depth_only_if_it_stays_inside(link: str, tmp_path: Path) -> None:
    root = tmp_path / "store"
    store = FolderStore(root)
    store.put("a/b/c", b"x")
    (root / link).symlink_to((root / link).rename(root / "moved"))
    assert store.get("a/b/c") == b"x"
    (root / "moved").symlink_to((root / "moved").rename(tmp_path / "outside"))
    for call in (store.get, store.delete):
        with pytest.raises(StoreError, match="is a link to a place outside"):
            call("a/b/c")
