"""The Helm chart: lint, Kubernetes' schemas, a policy scan, and pods that start as Quorum's roles must."""

import re
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.infra.commands import kafka_of, parse, user_of, worker_roles
from tests.support.infra.tools import Tool

CHART = Path(__file__).parents[2] / "deploy" / "helm" / "quorum"
VALUES = ("--values", CHART / "ci" / "everything-values.yaml")
TEMPLATE = ("helm", "template", "q", CHART, "--namespace", "trading", *VALUES)


def pods(manifests: str) -> dict[str, Any]:
    sets = [each for each in yaml.safe_load_all(manifests) if each["kind"] == "StatefulSet"]
    return {each["metadata"]["name"].removeprefix("q-"): each["spec"] for each in sets}


def test_lint(tool: Tool) -> None:
    tool("helm", "lint", "--strict", CHART, *VALUES)


def test_manifests_fit_the_schemas_and_pass_the_policy_scan(tool: Tool, tmp_path: Path) -> None:
    sasl = tmp_path / "sasl.yaml"
    certificates = tmp_path / "certificates.yaml"
    sasl.write_text(tool(*TEMPLATE))
    certificates.write_text(tool(*TEMPLATE, "--set", "kafka.security=ssl,storageClass=fast"))
    validated = tool("kubernetes-validate", "--strict", "--kubernetes-version", "1.30", sasl, certificates)
    assert "WARN" not in validated  # as for a kind without a schema
    scan = tool("checkov", "--file", sasl, "--framework", "kubernetes", "--quiet", "--compact", "--skip-download")
    assert re.search(r"Passed checks: [1-9]\d*, Failed checks: 0", scan)


@pytest.mark.parametrize("security", ["sasl_ssl", "ssl", "plaintext"])
def test_every_container_starts_with_settings_that_quorum_accepts(security: str, tool: Tool) -> None:
    roles = set()
    for name, spec in pods(tool(*TEMPLATE, "--set", f"kafka.security={security}")).items():
        pod = spec["template"]["spec"]
        for container in pod.get("initContainers", ()):
            assert [str(file) for file in parse(container["args"])["paths"]] == ["/books/rule.py"]
        (container,) = pod["containers"]
        assert kafka_of({each["name"]: each.get("value", "x") for each in container["env"]}).security == security
        if name == "operator":
            continue
        worker = parse(container["args"])
        roles.add(worker["role"])
        assert (worker["name"], worker["port"]) == ("$(POD)", container["ports"][0]["containerPort"])
        assert container["livenessProbe"]["httpGet"]["path"] == "/healthz"
        logins = set(re.findall(r"q-kafka-(\w+)", str(pod)))
        assert logins <= user_of(worker)
        assert len(logins) == (security != "plaintext")
    assert roles == worker_roles()


def test_the_clusters_rules_and_iam_reach_every_pod(tool: Tool) -> None:
    values = 'kafka.saslMechanism="AWS_MSK_IAM",kafka.awsRegion="eu-west-1",kafka.maxMessageBytes=8388608'
    for spec in pods(tool(*TEMPLATE, "--set-json", values)).values():
        (container,) = spec["template"]["spec"]["containers"]
        kafka = kafka_of({each["name"]: each.get("value", "x") for each in container["env"]})
        assert (kafka.aws_region, kafka.max_message_bytes, kafka.password) == ("eu-west-1", 8 << 20, "")


def test_only_its_own_pod_gets_a_key(tool: Tool) -> None:
    rendered = pods(tool(*TEMPLATE))
    for secret, owner in {"binance-keys": "real-real-binance", "model-keys": "gateway"}.items():
        assert [name for name, spec in rendered.items() if secret in str(spec)] == [owner]


def test_an_edit_restarts_only_the_pods_that_read_the_file(tool: Tool) -> None:
    before = pods(tool(*TEMPLATE))
    after = pods(tool(*TEMPLATE, "--set", r"files.real\.yaml=edited"))
    assert [name for name in before if before[name] != after[name]] == ["real-real-binance"]


def test_running_false_stops_every_pod(tool: Tool) -> None:
    assert {spec["replicas"] for spec in pods(tool(*TEMPLATE, "--set", "running=false")).values()} == {0}


@pytest.mark.parametrize(
    ("values", "error"),
    [
        ('image="quorum:latest"', "sha256"),
        ("roles.desk.replica=2", "replica"),
        ("feeds.binance.replicas=2", "replicas"),
        ('realAccounts=[{"book": "real", "venue": "binance", "replicas": 2}]', "replicas"),
        ('realAccounts=[{"book": "real", "venue": "x"}, {"book": "real", "venue": "x"}]', "twice"),
        ('realAccounts=[{"book": "other", "venue": "x"}]', "needs other.yaml"),
    ],
)
def test_mistakes_are_refused(values: str, error: str, tool: Tool) -> None:
    assert error in tool(*TEMPLATE, "--set-json", values, code=1)
