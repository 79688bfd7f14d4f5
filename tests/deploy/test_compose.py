"""docker-compose.yml: pinned images, health checks and volumes, consistent with Kafka, Prometheus and Grafana."""

import json
import re
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import yaml

from quorum.books.files import load_book
from quorum.cli.live import real_executor
from quorum.cli.live.real_executor import AccountOptions
from quorum.connectors.feeds.from_instruments import implied_feeds, unfed
from quorum.connectors.feeds.settings import RssFeed, load_feeds
from quorum.connectors.keys import DEFAULT_VARIABLES, MODEL_SERVICES
from quorum.connectors.sources.edgar import IDENTITY
from quorum.runtime.bundled import FOLDERS
from quorum.schemas.book.parse import parse_book
from quorum.schemas.errors import QuorumError
from quorum.streams.hosting.worker_process import ROLES
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.supervisor.monitoring.metrics import REGISTRY
from quorum.streams.supervisor.monitoring.pages import NAMES_ENV
from tests.support.architecture.tree import linked
from tests.support.compose import resolved_services
from tests.support.infra.commands import parse, worker_roles
from tests.support.streams.accounts import KEYS, REAL_BOOK

ROOT = Path(__file__).parents[2]
WORKERS = frozenset(ROLES) | {"feed", "archiver", "alerts", "bars", "sentiment", "venue"}
MODEL_KEYS = {f"{name.upper()}_API_KEY" for name in MODEL_SERVICES}
FEED_KEYS = {name for names in DEFAULT_VARIABLES.values() for name in names} - MODEL_KEYS | {IDENTITY}
VENUE_KEYS = {"VENUE_KEY", "VENUE_SECRET", "VENUE_PASSWORD"}
PINNED = re.compile(r"[a-z/]+:v?\d+(?:[.]\d+)+(?:-[a-z-]+)?@sha256:[0-9a-f]{64}")


@pytest.fixture(scope="module")
def composition() -> dict[str, Any]:
    found: dict[str, Any] = yaml.safe_load((ROOT / "docker-compose.yml").read_text("utf-8"))
    return found


@pytest.fixture(scope="module")
def services(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Any]:
    """All of Quorum's services, with every line of .env.example in use, and with every key that Quorum knows."""
    example = dict(re.findall(r"^#(\w+)=(.*)$", (ROOT / ".env.example").read_text("utf-8"), re.MULTILINE))
    keys = {name: f"private {name}" for name in (*MODEL_KEYS, *FEED_KEYS, *VENUE_KEYS, "UNRELATED_KEY")}
    given = example | keys | {"COMPOSE_PROFILES": "alerts,bars,venue", "VENUE_OPTIONS": "--confirm mine"}
    return resolved_services(tmp_path_factory.mktemp("compose"), "\n".join(map("=".join, given.items())))


def test_each_key_reaches_only_the_service_that_uses_it(services: dict[str, Any]) -> None:
    held = {name: set(re.findall(r"private (\w+)", json.dumps(each))) for name, each in services.items()}
    expected = {"gateway": MODEL_KEYS, "feed": FEED_KEYS, "venue": VENUE_KEYS}
    assert {name: keys for name, keys in held.items() if keys} == expected
    assert services["venue"]["environment"]["QUORUM_VENUE_BYBIT_TESTNET_SECRET"] == "private VENUE_SECRET"
    assert {name for name, each in services.items() if "AWS_ACCESS_KEY_ID" in each["environment"]} == {
        "archiver",
        "web",
    }


def test_the_example_settings_name_files_that_exist(services: dict[str, Any]) -> None:
    feed, venue = (parse(services[name]["command"]) for name in ("feed", "venue"))
    assert (feed["subject"], str(feed["feeds"])) == ("/books/live-vote.yaml", "/books/news-feeds.yaml")
    assert (venue["venue"], venue["confirm"]) == ("bybit", "mine")
    book = load_book(ROOT / "examples/live-vote.yaml")
    feeds = load_feeds(ROOT / "examples/news-feeds.yaml")
    assert not unfed(book, implied_feeds(book, feeds))
    assert all(isinstance(each, RssFeed) for each in feeds.values())  # a free key's articles at NewsAPI come too late


def services_with_real_money(services, composition, monkeypatch) -> set[str]:
    """Return the services of all profiles whose executor would accept a new book with real money."""
    profiles = {name for each in composition["services"].values() for name in each.get("profiles", ())}
    assert profiles == {name for each in services.values() for name in each.get("profiles", ())}
    monkeypatch.setattr(KafkaLog, "executions", lambda *_: ([], []))
    accepting = set()
    for name, service in services.items():
        if parse(service["command"]).get("venue") or service["command"][0] == "live":
            for variable, value in (service["environment"] | KEYS).items():
                monkeypatch.setenv(variable, value)
            with suppress(QuorumError):
                real_executor.confirmed_keys(
                    parse_book(REAL_BOOK), AccountOptions("test", "", "real", cannot_withdraw=True)
                )
                accepting.add(name)
    return accepting


def test_no_profile_puts_real_money_on_the_broker_without_logins(services, composition, monkeypatch) -> None:
    assert not services_with_real_money(services, composition, monkeypatch)
    monkeypatch.setattr(real_executor, "require_logins", lambda *_: None)  # a planted bug
    assert services_with_real_money(services, composition, monkeypatch) == {"venue"}


def test_every_service_has_a_health_check_restart_policy_and_pinned_image(composition: dict[str, Any]) -> None:
    for name, own in composition["services"].items():
        service = composition["services"].get(own.get("extends"), {}) | own
        if name != "book":  # it exits
            assert (service["healthcheck"]["test"][0], service["restart"]) == ("CMD", "unless-stopped"), name
        assert service["image"] == "quorum:local" or PINNED.fullmatch(service["image"]), name


def test_every_image_is_pinned_by_digest() -> None:
    """A tag can be moved to another image; a digest cannot."""
    for file in ("Dockerfile", "tests/support/integration/containers.py"):
        images = re.findall(r"""^(?:FROM |IMAGE = ")([^\s"]+)""", (ROOT / file).read_text("utf-8"), re.MULTILINE)
        assert images
        assert [image for image in images if not PINNED.fullmatch(image)] == [], file


def test_every_role_has_a_worker_whose_command_exists(services: dict[str, Any]) -> None:
    roles = {name: parse(each["command"]).get("role") for name, each in services.items()}
    assert roles == {role: role for role in worker_roles()} | {"venue": "executor", "book": None, "web": None}


def test_ports_are_published_only_on_localhost(composition: dict[str, Any]) -> None:
    ports = [port for service in composition["services"].values() for port in service.get("ports", [])]
    assert ports
    assert [port for port in ports if not port.startswith("127.0.0.1:")] == []


def test_volumes_are_declared_and_mounted_files_exist(composition: dict[str, Any]) -> None:
    mounts = [mount for service in composition["services"].values() for mount in service.get("volumes", [])]
    named = {mount.split(":")[0] for mount in mounts if mount[0].isalpha()}
    assert named == composition["volumes"].keys()
    assert [mount for mount in mounts if mount.startswith("./") and not (ROOT / mount.split(":")[0]).exists()] == []


def test_kafka_has_the_same_version_with_and_without_docker(composition: dict[str, Any]) -> None:
    image = composition["services"]["kafka"]["image"]
    version = image.partition("@")[0].partition(":")[2]
    assert f'"{image}"' in (ROOT / "tests/support/integration/containers.py").read_text("utf-8")
    jars = (ROOT / "deploy/kafka/jars.sha256").read_text("utf-8")
    assert f"kafka_2.13-{version}.jar" in jars
    assert f"<version>{version}</version>" in (ROOT / "deploy/kafka/pom.xml").read_text("utf-8")


def test_prometheus_scrapes_every_worker(services: dict[str, Any]) -> None:
    settings = yaml.safe_load((ROOT / "deploy/prometheus/prometheus.yml").read_text("utf-8"))
    targets = [each for group in settings["scrape_configs"][0]["static_configs"] for each in group["targets"]]
    assert set(targets) == {f"{name}:9100" for name in WORKERS}
    for name in WORKERS:
        assert name in services[name]["environment"][NAMES_ENV].split(",")
        assert services[name]["command"][-1] == "9100"


def test_the_dashboard_uses_only_existing_metrics() -> None:
    dashboard = json.loads((ROOT / "deploy/grafana/dashboards/quorum.json").read_text("utf-8"))
    queries = [target["expr"] for panel in dashboard["panels"] for target in panel["targets"]]
    asked = {name for query in queries for name in re.findall(r"quorum_\w+", query)}
    measured = {family.name for family in REGISTRY.collect()}
    assert len(asked) > 10
    assert [name for name in sorted(asked) if re.sub(r"_(total|bucket)$", "", name) not in measured] == []


def test_the_docker_image_contains_every_package() -> None:
    patterns = (ROOT / ".dockerignore").read_text("utf-8").split()
    assert {f"!{name}" for name in ("quorum", *linked(), *FOLDERS)} <= set(patterns)


def test_the_docker_image_has_the_library_of_every_feed() -> None:
    lock = (ROOT / "requirements/runtime.lock").read_text("utf-8")
    locked = set(re.findall(r"^([a-z0-9-]+)==", lock, re.MULTILINE))
    assert {"ccxt", "feedparser", "ib-async", "yfinance"} <= locked
