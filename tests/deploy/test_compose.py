"""docker-compose.yml: pinned images, health checks and volumes, consistent with Kafka, Prometheus and Grafana."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from quorum.streams.live import ROLES
from quorum.streams.monitoring.metrics import REGISTRY
from quorum.streams.monitoring.pages import NAMES_ENV
from tests.architecture.tree import linked

ROOT = Path(__file__).parents[2]
WORKERS = frozenset(ROLES) | {"feed", "archiver", "alerts"}
PINNED = re.compile(r"[a-z/]+:v?\d+(?:[.]\d+)+(?:-[a-z-]+)?@sha256:[0-9a-f]{64}")


@pytest.fixture(scope="module")
def composition() -> dict[str, Any]:
    found: dict[str, Any] = yaml.safe_load((ROOT / "docker-compose.yml").read_text("utf-8"))
    return found


def test_docker_compose_accepts_the_file() -> None:
    docker = shutil.which("docker")
    if docker is None or subprocess.run([docker, "compose", "version"], capture_output=True, check=False).returncode:
        pytest.skip("no Docker Compose: `docker compose config` was not asked about docker-compose.yml")
    checked = subprocess.run(
        [docker, "compose", "config", "--quiet"], cwd=ROOT, capture_output=True, text=True, check=False
    )
    assert checked.returncode == 0, checked.stderr


def test_every_service_has_a_health_check_restart_policy_and_pinned_image(composition: dict[str, Any]) -> None:
    for name, service in composition["services"].items():
        if name != "book":  # it exits
            assert (service["healthcheck"]["test"][0], service["restart"]) == ("CMD", "unless-stopped"), name
        assert "build" in service or PINNED.fullmatch(service["image"]), name


def test_every_image_is_pinned_by_digest() -> None:
    """A tag can be moved to another image; a digest cannot."""
    for file in ("Dockerfile", "tests/integration/containers.py"):
        images = re.findall(r"""^(?:FROM |IMAGE = ")([^\s"]+)""", (ROOT / file).read_text("utf-8"), re.MULTILINE)
        assert images
        assert [image for image in images if not PINNED.fullmatch(image)] == [], file


def test_every_role_has_a_worker(composition: dict[str, Any]) -> None:
    commands = {name: service["command"] for name, service in composition["services"].items() if "build" in service}
    assert commands.keys() == WORKERS | {"book", "web"}
    assert [name for name in WORKERS if commands[name][:3] != ["ops", "worker", name]] == []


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
    assert f'"{image}"' in (ROOT / "tests/integration/containers.py").read_text("utf-8")
    jars = (ROOT / "deploy/kafka/jars.sha256").read_text("utf-8")
    assert f"kafka_2.13-{version}.jar" in jars
    assert f"<version>{version}</version>" in (ROOT / "deploy/kafka/pom.xml").read_text("utf-8")


def test_prometheus_scrapes_every_worker(composition: dict[str, Any]) -> None:
    settings = yaml.safe_load((ROOT / "deploy/prometheus/prometheus.yml").read_text("utf-8"))
    targets = settings["scrape_configs"][0]["static_configs"][0]["targets"]
    assert set(targets) == {f"{name}:9100" for name in WORKERS}
    for name in WORKERS:
        assert name in composition["services"][name]["environment"][NAMES_ENV].split(",")
        assert composition["services"][name]["command"][-1] == "9100"


def test_the_dashboard_uses_only_existing_metrics() -> None:
    dashboard = json.loads((ROOT / "deploy/grafana/dashboards/quorum.json").read_text("utf-8"))
    queries = [target["expr"] for panel in dashboard["panels"] for target in panel["targets"]]
    asked = {name for query in queries for name in re.findall(r"quorum_\w+", query)}
    measured = {family.name for family in REGISTRY.collect()}
    assert len(asked) > 10
    assert [name for name in sorted(asked) if re.sub(r"_(total|bucket)$", "", name) not in measured] == []


def test_the_docker_image_contains_every_package() -> None:
    patterns = (ROOT / ".dockerignore").read_text("utf-8").split()
    assert {f"!{name}" for name in ("quorum", *linked())} <= set(patterns)
