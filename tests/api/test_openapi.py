"""schemathesis sends valid and invalid requests to every documented route: no 5xx, and responses match the document.

HYPOTHESIS_PROFILE=deep sends many more, and new ones each time.
"""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorum.api.security.credentials import SCOPES
from tests.support.api.serving import Server, serving
from tests.support.cli.synthetic_run import INSTRUMENT
from tests.support.patience import PATIENCE_S
from tests.support.tiers import sized

CHECKS = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance"


@pytest.fixture(scope="module")
def server(run: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with serving(run, workspace=tmp_path_factory.mktemp("workspace")) as running:
        yield running


@pytest.mark.slow
def test_generated_requests_get_documented_responses(server: Server, book: str, tmp_path: Path) -> None:
    event = server.client().get(f"/api/v1/books/{book}/events?group=orders").json()["entries"][-1]["event"]["id"]
    known = {"book": book, "a": book, "b": book, "symbol": INSTRUMENT, "event": event}  # or nearly all would be 404
    known |= {"body.symbol": INSTRUMENT, "body.book": book, "body.base": book, "run": book, "entrant": "trend"}
    lines = [f'"{name}" = "{value}"' for name, value in known.items()]
    (tmp_path / "schemathesis.toml").write_text("\n".join(["[parameters]", *lines]))
    is_deep = os.environ.get("HYPOTHESIS_PROFILE") == "deep"
    usual = f"--phases=fuzzing -n{sized(3, nightly=8)} --generation-deterministic"
    depth = "--phases=coverage,fuzzing -n100" if is_deep else usual
    options = f"{depth} --checks={CHECKS} --exclude-path=/api/v1/stream --suppress-health-check=all --no-shrink"
    command = [sys.executable, "-m", "schemathesis.cli", "run", f"{server.url}/openapi.json", *options.split()]
    command += [f"--request-timeout={PATIENCE_S}", f"--header=Authorization: Bearer {server.token(*SCOPES)}"]
    server.client().get("/openapi.json").raise_for_status()  # schemathesis would not wait long for it to be built
    assert subprocess.run(command, cwd=tmp_path, env=os.environ | {"no_proxy": "*"}, check=False).returncode == 0
