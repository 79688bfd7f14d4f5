"""The whole system in one command: the services of docker-compose.yml as processes, and `make live-kafka`."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

import httpx2
import pytest
import yaml

from deploy.kafka.broker import free_port, is_free, what_is_missing
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.topics import PAPER_FILLS
from quorum.streams.kafka.settings import Kafka
from quorum.streams.kafka_log import KafkaLog
from tests.cli.commands import EXAMPLES, quorum
from tests.integration.session import ROOT, Session
from tests.patience import PATIENCE_S, wait_for

IN_FOLDER = """#!/bin/sh
shift
exec {python} -c "
import sys
from pathlib import Path
from deploy.kafka import broker
broker.CACHE, broker.PORT = Path('{folder}'), {port}
sys.exit(broker.main([each.replace('.kafka', '{folder}') for each in sys.argv[1:]]))" "$@"
"""


def has_traded(kafka: Kafka, book: str) -> bool:
    return any(isinstance(each, OrderFilled) for each in KafkaLog(kafka).events(PAPER_FILLS, book))


def on_this_machine(words: list[str], port: int, lake: Path) -> list[str]:
    """Return a container's command with its defaults, and with local ports and folders."""
    places = {"/books": EXAMPLES, "s3://quorum/lake": lake, "0.0.0.0": "127.0.0.1", "9100": port, "8600": port}
    with_defaults = (re.sub(r"\$\{\w+:-(.*?)}", r"\1", word) for word in words)
    return [re.sub("|".join(places), lambda found: str(places[found[0]]), word) for word in with_defaults]


def test_the_services_of_docker_compose_trade_and_show_it(kafka: Kafka, tmp_path: Path) -> None:
    everything = yaml.safe_load((ROOT / "docker-compose.yml").read_text("utf-8"))["services"]
    services: dict[str, Any] = {
        name: each for name, each in everything.items() if "build" in each and "profiles" not in each
    }
    ports = {name: free_port() for name in services}

    def await_health(name: str) -> None:
        _, _, *check = on_this_machine(services[name]["healthcheck"]["test"], ports[name], tmp_path)
        command = [sys.executable, *check]
        session.wait_for(name, lambda: not subprocess.run(command, capture_output=True, check=False).returncode)

    with closing(Session(kafka, tmp_path)) as session:
        started = {}
        for name in sorted(services, key=lambda name: len(services.keys() & services[name]["depends_on"])):
            for needed in services.keys() & services[name]["depends_on"]:
                await_health(needed)
            started[name] = session.spawn(*on_this_machine(services[name]["command"], ports[name], tmp_path / "lake"))
        book = started.pop("book")
        assert book.wait(PATIENCE_S) == 0, session.log_of(book)
        session.wait_for("the book trades", lambda: has_traded(kafka, "live"))
        for name in started:
            await_health(name)
        url = f"http://127.0.0.1:{ports['web']}/api/v1/books/live:live/state"
        headers = {"Authorization": f"Bearer {quorum('ops', 'token', 'test').out.strip()}"}
        session.wait_for("the page has the book", lambda: httpx2.get(url, headers=headers, timeout=None).is_success)
        started.pop("web")
        session.stop(*started.values())


@pytest.mark.nightly
def test_make_live_kafka_trades_and_ctrl_c_stops_everything(tmp_path: Path) -> None:
    if reason := what_is_missing():
        pytest.skip(f"no Kafka: {reason}")
    port, python, log = free_port(), tmp_path / "python", tmp_path / "make.log"
    python.write_text(IN_FOLDER.format(python=sys.executable, folder=tmp_path, port=port))
    python.chmod(0o755)
    command = ["make", "--no-print-directory", "-o", ".venv/.ready", "live-kafka", f"PY={python}"]
    with log.open("w") as out, subprocess.Popen(command, cwd=ROOT, stdout=out, start_new_session=True) as make:
        try:
            wait_for(lambda: "Serving" in log.read_text() or make.poll() is not None)
            [page] = re.findall(r"Serving http://127.0.0.1:(\d+)", log.read_text())
            wait_for(lambda: has_traded(Kafka(bootstrap=f"127.0.0.1:{port}"), "live-kafka"))
        finally:
            os.killpg(make.pid, signal.SIGINT)  # as a terminal does
    assert (is_free(port), is_free(int(page))) == (True, True)
