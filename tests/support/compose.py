"""The services of docker-compose.yml, as Docker Compose itself resolves them. That needs no engine."""

import json
import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

ROOT = Path(__file__).parents[2]


def resolved_services(folder: Path, dotenv: str = "") -> dict[str, Any]:
    """Return Quorum's own services in a project folder whose `.env` has this text, without their unset variables."""
    (folder / ".env").write_text(dotenv, encoding="utf-8")
    shutil.copy(ROOT / "docker-compose.yml", folder)
    environment = {name: os.environ[name] for name in ("PATH", "HOME") if name in os.environ}
    text = subprocess.check_output([*_compose(), "config", "--format", "json"], cwd=folder, env=environment)
    return {
        name: each | {"environment": {key: value for key, value in each["environment"].items() if value is not None}}
        for name, each in json.loads(text)["services"].items()
        if each["image"] == "quorum:local"
    }


def _compose() -> list[str]:
    for words in (["docker", "compose"], ["docker-compose"]):
        if (
            shutil.which(words[0])
            and not subprocess.run([*words, "version"], capture_output=True, check=False).returncode
        ):
            return words
    assert os.environ.get("QUORUM_REQUIRE_COMPOSE") != "1", "Docker Compose is missing"
    pytest.skip("no Docker Compose: the services of docker-compose.yml were neither resolved nor run")
