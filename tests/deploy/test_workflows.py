"""GitHub's workflows run with the least privilege, and every pull request gets the checks of `.ci/run`."""

from typing import Any

import pytest
import yaml

from tests.support.architecture.tree import ROOT

FOLDER = ROOT / ".github" / "workflows"


def read(name: str) -> dict[str, Any]:
    """Return a workflow with all values as text, because YAML would take the key `on` for a boolean."""
    workflow: dict[str, Any] = yaml.load((FOLDER / name).read_text("utf-8"), yaml.BaseLoader)
    return workflow


@pytest.mark.parametrize("name", sorted(path.name for path in FOLDER.iterdir()))
def test_a_workflow_can_only_read_the_repository_and_has_a_time_limit(name: str) -> None:
    workflow = read(name)
    assert workflow["permissions"] == {"contents": "read"}
    assert "pull_request_target" not in workflow["on"]
    assert "secrets." not in str(workflow)
    for job in workflow["jobs"].values():
        assert "permissions" not in job
        assert "timeout-minutes" in job
        checkouts = [step for step in job["steps"] if step.get("uses", "").startswith("actions/checkout@")]
        assert [step["with"]["persist-credentials"] for step in checkouts] == ["false"]


def test_a_pull_request_gets_the_checks_of_a_submission() -> None:
    workflow = read("checks.yml")
    assert "pull_request" in workflow["on"]
    assert {"run": ".ci/run"} in workflow["jobs"]["checks"]["steps"]
