"""The whole system in one command: the services of docker-compose.yml as processes, and `make live-kafka`."""

import json
import os
import re
import signal
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

import httpx2
import pytest
import yaml

from deploy.kafka.broker import free_port, is_free, what_is_missing
from quorum.connectors.store.opening import open_store
from quorum.runtime.environment import without_keys
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.topics import PAPER_FILLS
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.cli.commands import EXAMPLES, quorum
from tests.support.compose import resolved_services
from tests.support.connectors.feeds.recorded_texts import RecordedText
from tests.support.connectors.feeds.text_servers import rss
from tests.support.connectors.models.servers import VOTE, ChatWire, MessagesWire, Response, serving
from tests.support.integration.session import ROOT, Session
from tests.support.patience import PATIENCE_S, wait_for
from tests.support.s3 import on_servers

SERIES = (
    'quorum_desk_events_total{book="live",type="PositionChanged"}',  # the GitHub workflow waits for this one
    'quorum_book_state{book="live",money="paper",state="running"} 1.0',
    'quorum_book_stop{book="live"',
    'quorum_ingestion_texts_total{book="live",outcome="vetted"',
    'quorum_consensus_votes_total{book="live"',
    'quorum_risk_decisions_total{book="live",limit="",outcome="approved"}',
)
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


class Stack(Session):
    """Compose's services as processes, with the commands and variables that it resolves, but with local addresses."""

    def __init__(self, kafka: Kafka, folder: Path, books: Path, lake: str, dotenv: str = "") -> None:
        super().__init__(kafka, folder)
        self.services = resolved_services(folder, f"QUORUM_KAFKA_NAMESPACE={kafka.namespace}\n{dotenv}")
        self.ports = {name: free_port() for name in self.services}
        self._places = {
            "/books": books,
            "/trusted": folder / "trusted",
            "s3://quorum/lake": lake,
            "http://store:8333": os.environ.get("AWS_ENDPOINT_URL_S3", ""),
            "kafka:19092": kafka.bootstrap,
            "0.0.0.0": "127.0.0.1",
        }
        self._variables: dict[str, str] = {}

    def environment(self, *arguments: str) -> dict[str, str]:
        return without_keys() | self._variables

    def _local(self, service: str, word: str) -> str:
        places = self._places | dict.fromkeys(("9100", "8600"), self.ports[service])
        return re.sub(rf"(?<![\w-])({'|'.join(places)})\b", lambda found: str(places[found[0]]), word)

    def run_in(self, service: str, *words: str) -> subprocess.Popen[bytes]:
        """Start `quorum WORDS` as `docker compose exec` would."""
        self._variables = {name: self._local(service, x) for name, x in self.services[service]["environment"].items()}
        return self.spawn(*(self._local(service, word) for word in words))

    def await_health(self, service: str) -> None:
        _, _, *check = self.services[service]["healthcheck"]["test"]
        command = [sys.executable, *(self._local(service, word) for word in check)]
        self.wait_for(service, lambda: not is_free(self.ports[service]))
        self.wait_for(service, lambda: not subprocess.run(command, capture_output=True, check=False).returncode)

    def up(self) -> dict[str, subprocess.Popen[bytes]]:
        """Start all services and the book, and return those that keep running, once they are healthy."""
        services = self.services
        started = {}
        for name in sorted(services, key=lambda name: len(services.keys() & services[name]["depends_on"])):
            for needed in services.keys() & services[name]["depends_on"]:
                self.await_health(needed)
            started[name] = self.run_in(name, *services[name]["command"])
        book = started.pop("book")
        assert book.wait(PATIENCE_S) == 0, self.log_of(book)
        for name in started:
            self.await_health(name)
        return started

    def shows(self, *series: str) -> bool:
        """Return whether the desk's metrics contain these texts."""
        page = httpx2.get(f"http://127.0.0.1:{self.ports['desk']}/metrics", timeout=None).text
        return all(each in page for each in series)


def test_the_services_of_docker_compose_trade_and_show_it(kafka: Kafka, tmp_path: Path) -> None:
    with closing(Stack(kafka, tmp_path, EXAMPLES, str(tmp_path / "lake"))) as stack:
        started = stack.up()
        stack.wait_for("the book trades", lambda: has_traded(kafka, "live"))
        stack.wait_for("the desk shows it", lambda: stack.shows(*SERIES))
        url = f"http://127.0.0.1:{stack.ports['web']}/api/v1/books/live:live/state"
        headers = {"Authorization": f"Bearer {quorum('ops', 'token', 'test').out.strip()}"}
        stack.wait_for("the page has the book", lambda: httpx2.get(url, headers=headers, timeout=None).is_success)
        started.pop("web")
        stack.stop(*started.values())


@pytest.mark.nightly
@on_servers("seaweedfs")
def test_hosted_models_trade_on_news_with_the_keys_in_dotenv(kafka: Kafka, tmp_path: Path, s3_lake: str) -> None:
    book, feeds = (yaml.safe_load((EXAMPLES / name).read_bytes()) for name in ("live.yaml", "news-feeds.yaml"))
    book["models"] = yaml.safe_load((EXAMPLES / "live-vote.yaml").read_bytes())["models"]
    book["analysts"] |= {"models": ["claude", "gpt"], "deadline_s": 50}
    book |= {"budget": {"per_day_usd": 10}, "text": {"keys": ["BTC"], "sources": ["coindesk"]}}
    title = "Bitcoin miners open a plant in Norway"
    vote = json.dumps(VOTE | {"stop_price": None, "target_price": None})
    article = RecordedText(time.time_ns(), "wire", title, "", "https://example.org/1")
    with serving() as claude, serving() as gpt, serving() as news:
        claude.plays([MessagesWire().votes(vote)])
        gpt.plays([ChatWire().votes(vote)])
        news.plays([Response(rss([article]).encode())])
        prices = {"usd_per_million_prompt_tokens": 1, "usd_per_million_reply_tokens": 1}
        book["models"]["claude"] |= {"endpoint": claude.url, **prices}
        book["models"]["gpt"] |= {"endpoint": f"{gpt.url}/v1", **prices}
        feeds["feeds"]["articles"]["url"] = news.url
        (tmp_path / "my book.yaml").write_text(yaml.safe_dump(book))
        (tmp_path / "my news.yaml").write_text(yaml.safe_dump(feeds))
        servers = {"ANTHROPIC_API_KEY": claude, "OPENAI_API_KEY": gpt}
        bindings = ",".join(f"{each.url.removeprefix('http://')}={name}" for name, each in servers.items())
        lines = ["QUORUM_BOOK=my book.yaml", "QUORUM_FEEDS=my news.yaml", "COMPOSE_PROFILES=bars"]
        lines += [f"QUORUM_KEYS={bindings}", *(f"{name}=my-{name}" for name in servers)]
        with closing(Stack(kafka, tmp_path, tmp_path, s3_lake, "\n".join(lines))) as stack:
            assert stack.run_in("book", "strategy", "trust", "/books/my book.yaml").wait(PATIENCE_S) == 0
            stack.up()
            stack.wait_for("the book trades", lambda: has_traded(kafka, "live"))
            stack.wait_for("a model reads the news", lambda: title in str(gpt.requests))
            stack.wait_for("the desk shows it", lambda: stack.shows(*SERIES))
            store = open_store(s3_lake)
            stack.wait_for("the lake has the news", lambda: any(store.list("raw/news/")))
            query = stack.run_in("web", "data", "sql", "--lake", "s3://quorum/lake", "SELECT title FROM news_published")
            assert (query.wait(PATIENCE_S), title in stack.log_of(query)) == (0, True), stack.log_of(query)
        for name, server in servers.items():
            assert re.findall(r"my-(\w+)", str(server.requests[0].headers)) == [name]


@pytest.mark.nightly
def test_make_live_kafka_trades_and_ctrl_c_stops_everything(tmp_path: Path) -> None:
    if reason := what_is_missing():
        pytest.skip(f"no Kafka: {reason}")
    port = free_port()
    python = tmp_path / "python"
    log = tmp_path / "make.log"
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
