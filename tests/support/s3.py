"""Lakes and clients on the S3 servers of the tests."""

import logging
import os
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.support.seaweedfs import KEY_ID, SECRET


def on_servers(*names: str) -> pytest.MarkDecorator:
    """Return the mark that runs a test on these S3 servers; by default on moto and on SeaweedFS."""
    return pytest.mark.parametrize("s3_server", names or ("moto", "seaweedfs"), indirect=True)


@contextmanager
def moto_server() -> Iterator[str]:
    """Run a double of AWS in this process and yield its URL."""
    from moto.server import ThreadedMotoServer  # noqa: PLC0415 - slow to import, and few tests need it

    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    server = ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
    server.start()
    try:
        yield "http://{}:{}".format(*server.get_host_and_port())
    finally:
        server.stop()


def new_lake(s3_server: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> str:
    """Return `s3://BUCKET/lake` in a new bucket, with the environment that boto3 and the cache need."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    variables = {
        "AWS_ENDPOINT_URL_S3": s3_server,
        "AWS_ACCESS_KEY_ID": KEY_ID,
        "AWS_SECRET_ACCESS_KEY": SECRET,
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_CONFIG_FILE": str(tmp_path / "none"),
        "AWS_SHARED_CREDENTIALS_FILE": str(tmp_path / "none"),
        "QUORUM_CACHE_DIR": str(tmp_path / "cache"),
    }
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    bucket = f"test-{secrets.token_hex(4)}"
    s3_client(s3_server).create_bucket(Bucket=bucket)
    return f"s3://{bucket}/lake"


def s3_client(url: str, **options: Any) -> Any:
    """Return a plain S3 client, for changes and checks that bypass the store."""
    from quorum.connectors.boto import new_session  # noqa: PLC0415 - as above

    keys = {"aws_access_key_id": KEY_ID, "aws_secret_access_key": SECRET}
    return new_session("us-east-1").client("s3", endpoint_url=url, **keys, **options)
