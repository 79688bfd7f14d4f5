"""Compare obstore with our S3 store on a real SeaweedFS: the time of each request, and what each can do.

Put `weed` on the PATH and run `pip install --target /tmp/obstore obstore`, then
`PYTHONPATH=/tmp/obstore python -m benchmarks.stores`.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from functools import partial
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory
from timeit import repeat
from typing import Any
from unittest.mock import patch

import boto3

from quorum.connectors.store.policy import Policy
from quorum.connectors.store.s3 import S3Store
from tests.seaweedfs import KEY_ID, SECRET, running_seaweedfs

KEYS = [f"raw/orders/{n:04d}" for n in range(200)]
SMALL, LARGE = os.urandom(2_000), os.urandom(8 << 20)
Call = Callable[[], object]


def ours(bucket: str = "lake") -> S3Store:
    """Return our store, without encryption."""
    return S3Store(f"s3://{bucket}", Policy(encryption="", lock="governance" if bucket == "locked" else ""))


def theirs(bucket: str = "lake", **options: object) -> Any:  # noqa: ANN401 - obstore is not a dependency
    """Return obstore's store, with checksums as ours has them."""
    store = import_module("obstore.store").S3Store
    return store(bucket, checksum_algorithm="SHA256", client_options={"allow_http": True, **options})


def cost_ms(call: Callable[[str], object], count: int) -> float:
    """Return this process's processor time per call, in the best of three rounds."""
    return 1e3 * min(repeat(lambda: [*map(call, KEYS[:count])], timer=time.process_time, repeat=3, number=1)) / count


def outcome(call: Call) -> str:
    """Return a call's result, or its error."""
    try:
        return repr(call())
    except Exception as error:  # noqa: BLE001 - errors are what is compared
        return f"{type(error).__name__} of {str(error).count(chr(10)) + 1} lines: {str(error).splitlines()[0][:200]}"


def winners(create: Callable[[int], object]) -> int:
    """Return how many of 16 writers succeed in creating the same object."""
    with ThreadPoolExecutor(16) as pool:
        return [*pool.map(lambda n: outcome(partial(create, n)), range(16))].count("True")


def compare(client: Any, folder: Path) -> None:  # noqa: ANN401 - boto3 has no types
    """Print times, then abilities."""
    a, b = ours(), theirs()
    times: dict[str, tuple[int, Callable[[str], object], Callable[[str], object]]] = {
        "put 2 kB": (200, lambda key: a.put(key, SMALL), lambda key: b.put(key, SMALL)),
        "get 2 kB": (200, a.get, lambda key: b.get(key).bytes()),
        "list 200": (5, lambda _: [*a.list("raw/")], lambda _: b.list("raw/").collect()),
        "put 8 MB": (3, lambda _: a.put("big", LARGE), lambda _: b.put("big", LARGE, use_multipart=False)),
        "get 8 MB": (3, lambda _: a.get("big"), lambda _: b.get("big").bytes()),
        "range 64 kB": (100, lambda _: a.read("big", 9, 65_536), lambda _: b.get_range("big", start=9, length=65_536)),
    }
    for name, (count, *calls) in times.items():
        print(f"{name:12} ours {cost_ms(calls[0], count):6.1f} ms   obstore {cost_ms(calls[1], count):6.1f} ms")

    def mode(key: str, _written: object) -> object:
        return client.head_object(Bucket="locked", Key=key).get("ObjectLockMode")

    def under(changes: dict[str, str], call: Call) -> object:
        with patch.dict(os.environ, changes):
            for name in [name for name, value in changes.items() if not value]:
                del os.environ[name]
            return call()

    until = f"{datetime.now(UTC) + timedelta(days=1):%Y-%m-%dT%H:%M:%SZ}"
    lock = {"x-amz-object-lock-mode": "GOVERNANCE", "x-amz-object-lock-retain-until-date": until}
    (folder / "keys").write_text(f"[p]\naws_access_key_id={KEY_ID}\naws_secret_access_key={SECRET}\n", "utf-8")
    profile = {"AWS_ACCESS_KEY_ID": "", "AWS_SECRET_ACCESS_KEY": "", "AWS_PROFILE": "p"}
    profile |= {"AWS_SHARED_CREDENTIALS_FILE": str(folder / "keys"), "AWS_METADATA_ENDPOINT": "http://127.0.0.1:9"}
    reads: tuple[Call, Call] = lambda: len(ours().get(KEYS[0]) or b""), lambda: len(theirs().get(KEYS[0]).bytes())
    abilities: dict[str, tuple[Call, ...]] = {
        "winners of a race to create": (
            lambda: winners(lambda n: a.create("a", b"%d" % n)),
            lambda: winners(lambda n: bool(b.put("b", b"%d" % n, mode="create"))),
        ),
        "list after a key": (
            lambda: len([*a.list("raw/", KEYS[9])]),
            lambda: len(b.list("raw/", offset=KEYS[9]).collect()),
        ),
        "list by half a name": (lambda: len([*a.list("raw/ord")]), lambda: len(b.list("raw/ord").collect())),
        "range of a changed object": (
            lambda: a.read("big", 0, 9, '"old"'),
            lambda: b.get("big", options={"range": (0, 9), "if_match": '"old"'}),
        ),
        "stored SHA-256": (lambda: a.sha256("big", next(a.list("big")).tag), lambda: sorted(b.head("big"))),
        "Object Lock": (
            lambda: mode(KEYS[0], partial[object](ours("locked").put, KEYS[0], SMALL)()),
            lambda: mode(KEYS[1], theirs("locked", default_headers=lock).put(KEYS[1], SMALL)),
        ),
        "no such bucket": (lambda: ours("none").get("a"), lambda: theirs("none").get("a")),
        "no such key": (lambda: a.get("none"), lambda: b.get("none")),
        "wrong secret": tuple(partial(under, {"AWS_SECRET_ACCESS_KEY": "wrong"}, read) for read in reads),
        "profile": tuple(partial(under, profile, read) for read in reads),
    }
    for name, (first, second) in abilities.items():
        print(f"{name}\n  ours     {outcome(first)}\n  obstore  {outcome(second)}")


def main() -> None:
    """Start a server and compare."""
    with TemporaryDirectory() as folder, running_seaweedfs(Path(folder)) as url:
        login = {"AWS_ACCESS_KEY_ID": KEY_ID, "AWS_SECRET_ACCESS_KEY": SECRET, "AWS_REGION": "us-east-1"}
        os.environ.update(login, AWS_ENDPOINT_URL=url)
        client = boto3.client("s3")
        client.create_bucket(Bucket="lake")
        client.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
        compare(client, Path(folder))


if __name__ == "__main__":
    main()
