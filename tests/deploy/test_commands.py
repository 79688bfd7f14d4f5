"""Every command that a deployment starts exists. This reads the sources; tests/infra renders them with their tools."""

import json
import re

from tests.support.cli.commands import ROOT, quorum
from tests.support.infra.commands import parse


def words(literal: str) -> list[str]:
    """Return the quoted words in a template's or Terraform's list, with a number for each expression."""
    return [word or "1" for word in re.findall(r'"([^"]*)"|tostring\([\w.]+\)|[\w$.\[\]]*\w\]?', literal)]


def test_the_image_starts_a_command_that_exists() -> None:
    found = re.findall(r"^(?:ENTRYPOINT|CMD) (.*)$", (ROOT / "Dockerfile").read_text("utf-8"), re.MULTILINE)
    program, *arguments = (word for line in found for word in json.loads(line))
    assert (program, quorum(*arguments).code) == ("quorum", 0)


def test_helm_starts_commands_that_exist() -> None:
    templates = ROOT / "deploy/helm/quorum/templates"
    pods, workers = ((templates / name).read_text("utf-8") for name in ("workers.yaml", "_workers.tpl"))
    [(before, after)] = re.findall(
        r"args: {{ concat \(list (.*?)\) \$worker.args \(list (.*?)\)", pods.replace("$(POD)", "a")
    )
    [trust] = re.findall(r"args: \[([\w, ]+){{", pods)
    assert parse([*trust.split(", "), "rule.py"])
    lists = re.findall(r"\$args := list (.*) }}", re.sub(r"\(printf .*?\)", "file", workers))
    assert {parse([*words(before), *words(each), *words(after)])["role"] for each in lists} == {"feed", "executor"}


def test_terraform_starts_commands_that_exist() -> None:
    source = (ROOT / "deploy/terraform/workers.tf").read_text("utf-8")
    [(before, after)] = re.findall(r"command = concat\(\[(.*?)\], service.command, \[(.*)\]\)", source)
    workers, tasks = source.split("service.command")
    pattern = r'command = (?:concat\()?\[("(?!ops", "worker|CMD).*?)\]'
    roles = {parse([*words(before), *words(each), *words(after)])["role"] for each in re.findall(pattern, workers)}
    assert roles == {"archiver", "alerts", "feed", "executor"}
    operator, admin = (parse(words(each)) for each in re.findall(pattern, tasks))
    assert (operator["once"], admin["apply"], admin["yes"]) == (True, True, True)
