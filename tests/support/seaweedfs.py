"""A real SeaweedFS, started with the flags and the key of docker-compose.yml."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import yaml

from tests.support.health import page_at
from tests.support.patience import wait_for
from tests.support.timeouts import RUN

NO_SEAWEEDFS = "no SeaweedFS: `weed` is not on the PATH"
SERVICES = yaml.safe_load((Path(__file__).parents[2] / "docker-compose.yml").read_text("utf-8"))["services"]
KEY_ID, SECRET = (SERVICES["archiver"]["environment"][f"AWS_{name}"] for name in ("ACCESS_KEY_ID", "SECRET_ACCESS_KEY"))
"""The archiver's key."""


@contextmanager
def running_seaweedfs(folder: Path) -> Iterator[str]:
    """Yield the URL of a server. Without `weed`, skip the test; with QUORUM_REQUIRE_SEAWEEDFS=1, fail it."""
    from deploy.kafka.broker import free_port  # noqa: PLC0415 - not every environment has the Kafka client

    weed = shutil.which("weed")
    if weed is None:
        (pytest.fail if os.environ.get("QUORUM_REQUIRE_SEAWEEDFS") == "1" else pytest.skip)(NO_SEAWEEDFS)
    store = SERVICES["store"]
    parts = ("master", "volume", "filer", "s3")
    ports = {f"{part}.port{kind}": free_port() for part in parts for kind in ("", ".grpc")}
    local = {"dir": folder, "ip": "127.0.0.1", "ip.bind": "127.0.0.1", "s3.port.iceberg": 0, **ports}
    room = {"volume.max": 10_000, "volume.minFreeSpace": 0}  # each test's bucket takes seven volumes
    command = [
        weed,
        *store["command"],
        *(f"-{name}={value}" for name, value in (local | room).items()),
    ]  # the last wins
    url = f"http://127.0.0.1:{ports['s3.port']}"
    environment = store["environment"] | {RUN: os.environ.get(RUN, "")}
    with (folder / "weed.log").open("wb") as log:
        server = subprocess.Popen(command, cwd=folder, env=environment, stdout=log, stderr=log)

    def answers() -> bool:
        assert server.poll() is None, (folder / "weed.log").read_text()
        return page_at(f"{url}/healthz").is_ok

    try:
        wait_for(answers)
        yield url
    finally:
        server.kill()
        server.wait()
