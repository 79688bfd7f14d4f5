"""The Terraform module: validation, plans against a mock, a policy scan, and what it creates in moto."""

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from datetime import UTC, datetime
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any, get_args

import boto3
import pytest

from quorum.books.files import load_book
from quorum.connectors.feeds.settings import load_feeds
from quorum.connectors.store.opening import open_store
from quorum.connectors.store.policy import SEVEN_YEARS_DAYS
from quorum.schemas.topics import Role
from tests.support.infra.commands import kafka_of, parse, user_of, worker_roles
from tests.support.infra.tools import Tool

MODULE = Path(__file__).parents[2] / "deploy" / "terraform"
FOR_MOTO = """
locals { brokers = "b-1.quorum.example.com:9096" }
provider "aws" { max_retries = 2 }
"""
APPLIED = (
    *("aws_ecs_task_definition.this", "aws_iam_role_policy.task", "aws_iam_role_policy.launch"),
    *("aws_s3_object.lake_policy", 'aws_secretsmanager_secret_version.kafka_user["desk-a"]'),
    *("aws_iam_policy.analyst", "aws_sns_topic_policy.alarms", "aws_ecs_task_definition.experiment"),
)
"""These and what they depend on. Not the buckets' policies: moto then refuses every request, as it has no TLS."""


@pytest.fixture(scope="module")
def module(tool: Tool, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return an initialized copy, without the state or variables of anyone's deployment."""
    copy = tmp_path_factory.mktemp("infra") / "terraform"
    shutil.copytree(MODULE, copy, ignore=shutil.ignore_patterns(".terraform*", "*.tfstate*", "*.tfvars", "backend.tf"))
    shutil.copy(MODULE / "tests" / "terraform.tfvars", copy / "tests")
    tool("terraform", f"-chdir={copy}", "init")
    return copy


@pytest.fixture(scope="module")
def state(tool: Tool, module: Path, moto: str) -> Iterator[dict[str, Any]]:
    """Apply the module to moto, and yield the attributes of each resource by its address."""
    with pytest.MonkeyPatch.context() as patch:
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            patch.delenv(name)
        keys = {"ACCESS_KEY_ID": "test", "SECRET_ACCESS_KEY": "test", "DEFAULT_REGION": "eu-west-1"}
        for name, value in {"ENDPOINT_URL": moto, **keys}.items():
            patch.setenv(f"AWS_{name}", value)
        (module / "moto_override.tf").write_text(FOR_MOTO)
        options = ("-auto-approve", "-no-color", "-parallelism=30", "-var-file=tests/terraform.tfvars")
        targets = (f"-target={each}" for each in APPLIED)
        # S3 Control puts the account's number before the host name, which only a proxy can ignore.
        tool("terraform", f"-chdir={module}", "apply", *options, *targets, HTTP_PROXY=moto)
        yield {
            ".".join([each["type"], each["name"], str(one.get("index_key", ""))]).rstrip("."): one["attributes"]
            for each in json.loads((module / "terraform.tfstate").read_bytes())["resources"]
            for one in each["instances"]
        }


def containers(state: dict[str, Any], container: str) -> dict[str, Any]:
    tasks = {name.rpartition(".")[2]: each for name, each in state.items() if "task_definition.this" in name}
    return {
        name: {"task": task} | found
        for name, task in tasks.items()
        for found in json.loads(task["container_definitions"])
        if found["name"] == container
    }


def variables(container: dict[str, Any]) -> dict[str, str]:
    return {each["name"]: each["value"] for each in container["environment"]}


def allowed(state: dict[str, Any], action: str, resource: str) -> set[str]:
    """Return the IAM roles whose policies allow an action."""

    def effects(policy: str) -> set[str]:
        def matches(patterns: str | list[str], value: str) -> bool:
            return any(fnmatchcase(value, each) for each in ([patterns] if isinstance(patterns, str) else patterns))

        statements = json.loads(policy)["Statement"]
        return {x["Effect"] for x in statements if matches(x["Action"], action) and matches(x["Resource"], resource)}

    policies = [each for name, each in state.items() if name.startswith("aws_iam_role_policy.")]
    return {each["role"].removeprefix("quorum-") for each in policies if effects(each["policy"]) == {"Allow"}}


def test_format_validation_and_plans_against_a_mock(tool: Tool, module: Path) -> None:
    tool("terraform", f"-chdir={module}", "fmt", "-check", "-recursive", "-diff")
    assert "Warning" not in tool("terraform", f"-chdir={module}", "validate", "-no-color")
    assert "3 passed, 0 failed" in tool("terraform", f"-chdir={module}", "test", "-no-color")


def test_policy_scan(tool: Tool) -> None:
    scan = tool("checkov", "--directory", MODULE, "--framework", "terraform", "--quiet", "--compact", "--skip-download")
    assert re.search(r"Passed checks: [1-9]\d*, Failed checks: 0", scan)
    assert "Parsing errors" not in scan


def test_every_task_starts_with_a_command_that_quorum_accepts(state: dict[str, Any]) -> None:
    tasks = containers(state, "quorum")
    logins = {}
    for name, container in tasks.items():
        settings = variables(container)
        parameters = parse(container["command"])
        logins[name] = re.findall(r"/kafka/(\w+)", settings.pop("QUORUM_KAFKA_PASSWORD_SECRET"))[0]
        assert kafka_of(settings).security == "sasl_ssl"
        if "worker" in container["command"]:
            assert logins[name] in user_of(parameters)
            assert parameters["name"] == name
            assert f":{parameters['port']}/healthz" in container["healthCheck"]["command"][-1]
    assert {each["command"][2] for each in tasks.values() if "worker" in each["command"]} == worker_roles()

    granted = [pair.split("=") for pair in parse(tasks["admin"]["command"])["user"]]
    assert {role for role, _ in granted} == set(get_args(Role))
    users = {f"{login}-{half}" for login in logins.values() if login != "admin" for half in "ab"}
    assert {user for _, user in granted if user} == users


def test_a_task_unpacks_the_files_that_its_command_names(state: dict[str, Any], tmp_path: Path) -> None:
    prepare = containers(state, "prepare")["real-real-binance"]
    script = re.sub(r'"/(tmp|books)"', repr(str(tmp_path)), prepare["entryPoint"][-1])
    subprocess.run([sys.executable, "-c", script], env=variables(prepare), check=True)
    worker = parse(containers(state, "quorum")["real-real-binance"]["command"])
    book = load_book(tmp_path / Path(worker["subject"]).name)
    assert (book.name, list(book.accounts)) == (worker["confirm"], [worker["venue"]])
    assert set(load_feeds(tmp_path / "feeds.yaml")) == {"binance", "posts"}
    assert (tmp_path / "alerts.yaml").exists()


def test_each_role_reaches_only_its_own_secrets(state: dict[str, Any]) -> None:
    def readers(secret: str) -> set[str]:
        return allowed(state, "secretsmanager:GetSecretValue", state[f"aws_secretsmanager_secret.{secret}"]["arn"])

    assert readers("third_party.real-real-binance/QUORUM_VENUE_BINANCE_KEY") == {"real-real-binance-launch"}
    assert readers("third_party.gateway/ANTHROPIC_API_KEY") == {"gateway-launch"}
    assert readers("login.desk") == {"desk"}
    assert readers("login.admin") == {"admin", "admin-launch"}
    assert readers("kafka_user.desk-a") == set()
    for container in containers(state, "quorum").values():
        launch = container["task"]["execution_role_arn"].partition("/quorum-")[2]
        for secret in container.get("secrets", ()):
            assert launch in allowed(state, "secretsmanager:GetSecretValue", secret["valueFrom"])


def test_only_the_archiver_writes_the_lake_and_nobody_can_erase_it(state: dict[str, Any]) -> None:
    lake = f"{state['aws_s3_bucket.this.lake']['arn']}/lake"
    assert allowed(state, "s3:PutObject", f"{lake}/raw/orders/x") == {"archiver"}
    assert not allowed(state, "s3:PutObject", f"{lake}/lake.json")
    for action in ("s3:DeleteObjectVersion", "s3:BypassGovernanceRetention"):
        assert not allowed(state, action, f"{lake}/raw/orders/x")
    trusted = state["aws_efs_file_system.trusted"]["arn"]
    assert allowed(state, "elasticfilesystem:ClientWrite", trusted) == {"operator"}


def test_the_archiver_locks_orders_for_seven_years_under_the_lakes_key(state: dict[str, Any]) -> None:
    store = open_store(parse(containers(state, "quorum")["archiver"]["command"])["lake"])
    s3 = boto3.Session().client("s3")
    bucket = state["aws_s3_bucket.this.lake"]["bucket"]
    for topic in ("orders", "ticks"):
        store.put(f"raw/{topic}/x.parquet", b"x")
    orders, ticks = (s3.head_object(Bucket=bucket, Key=f"lake/raw/{x}/x.parquet") for x in ("orders", "ticks"))
    assert (orders["ObjectLockRetainUntilDate"] - datetime.now(UTC)).days == SEVEN_YEARS_DAYS - 1
    assert orders["SSEKMSKeyId"] == ticks["SSEKMSKeyId"] == state["aws_kms_key.this.lake"]["arn"]
    assert "ObjectLockMode" not in ticks
    with pytest.raises(s3.exceptions.ClientError, match="AccessDenied"):
        s3.delete_object(Bucket=bucket, Key="lake/raw/orders/x.parquet", VersionId=orders["VersionId"])


def test_an_experiment_finds_its_results_on_another_machine_and_has_no_secret(
    state: dict[str, Any], tmp_path: Path
) -> None:
    _, container = json.loads(state["aws_ecs_task_definition.experiment"]["container_definitions"])
    matrix = tmp_path / "matrix.yaml"
    periods = [{"from": "2024-01-01", "to": "2024-01-02"}]
    book = str(MODULE.parents[1] / "examples/btc.yaml")
    matrix.write_text(json.dumps({"books": [book], "periods": periods, "rank_by": "total_return_pct"}))
    for machine, more in (("first", "--workers=1"), ("second", "--estimate")):
        (tmp_path / machine).mkdir()
        command = [sys.executable, *container["entryPoint"][1:], matrix, more]
        subprocess.check_call(command, cwd=tmp_path / machine, env=os.environ | variables(container))
    first, second = ({p.name: p.read_bytes() for p in (tmp_path / m).rglob("*.*")} for m in ("first", "second"))
    assert "experiment.html" in first
    assert first == second
    results = variables(container)["RESULTS"].replace("s3://", "arn:aws:s3:::")
    assert allowed(state, "s3:PutObject", f"{results}/matrix/x") == {"experiment"}
    assert "secretsmanager" not in state["aws_iam_role_policy.task.experiment"]["policy"]


def test_no_password_is_in_the_state(state: dict[str, Any]) -> None:
    secret = state["aws_secretsmanager_secret.kafka_user.desk-a"]["arn"]
    login = json.loads(boto3.Session().client("secretsmanager").get_secret_value(SecretId=secret)["SecretString"])
    assert login["username"] == "desk-a"
    assert login["password"] not in json.dumps(state)
