"""`make release`, on a small project in a temporary repository and with a key that is thrown away."""

import os
import shutil
import subprocess
import tomllib
import zipfile
from pathlib import Path

import pytest
import yaml

from deploy.release import obstacle, release, run

ROOT = Path(__file__).parents[2]
RECORDING = Path("tests/golden/releases/1.0.0.zip")
FILES = {
    "pyproject.toml": '[project]\nname = "small"\nversion = "1.0.0"\n[tool.setuptools]\npy-modules = ["small"]\n',
    "small.py": "",
    "CHANGELOG.md": "## 1.0.0 - 2027-01-04\n",
    "requirements/core.lock": "",
    "requirements/runtime.lock": "",
    # Stands in for the SBOM tool, which has an environment of its own.
    "../bin/cyclonedx-py": '#!/bin/sh\necho "${VARIES:+$PWD}" >"$6"\n',
}


def commit() -> str:
    run("git", "add", "--all")
    run("git", "commit", "--message", "change")
    return run("git", "rev-parse", "HEAD")


@pytest.fixture
def _project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Enter a repository that is ready for the release of 1.0.0."""
    for name, text in FILES.items():
        path = (tmp_path / "project" / name).resolve()
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    (tmp_path / "bin" / "cyclonedx-py").chmod(0o755)
    monkeypatch.chdir(tmp_path / "project")
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=os.pathsep)
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
    run("git", "init")
    for name, value in {"user.name": "Test", "user.email": "test@example.com", "gpg.format": "ssh"}.items():
        run("git", "config", name, value)
    recorded = commit()
    RECORDING.parent.mkdir(parents=True)
    with zipfile.ZipFile(RECORDING, "w") as archive:
        archive.comment = recorded.encode()
    commit()


@pytest.mark.slow
@pytest.mark.usefixtures("_project")
@pytest.mark.skipif(shutil.which("ssh-keygen") is None, reason="git signs with ssh-keygen")
def test_the_signed_tag_covers_the_files(tmp_path: Path) -> None:
    key = tmp_path / "key"
    signers = tmp_path / "signers"
    run("ssh-keygen", "-t", "ed25519", "-N", "", "-f", key)
    signers.write_text(f"test@example.com {key.with_suffix('.pub').read_text()}")
    run("git", "config", "user.signingKey", key)
    release(tags=True)
    run("git", "-c", f"gpg.ssh.allowedSignersFile={signers}", "verify-tag", "v1.0.0")
    signed = run("git", "tag", "--list", "--format=%(contents:body)", "v1.0.0")
    assert "small-1.0.0-py3-none-any.whl" in signed
    subprocess.run(["sha256sum", "--check", "--strict"], input=signed, text=True, cwd="dist", check=True)
    assert "the tag v1.0.0 exists" in obstacle("1.0.0")


@pytest.mark.nightly
@pytest.mark.usefixtures("_project")
def test_builds_that_differ_are_not_released(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("VARIES", "1")
    with pytest.raises(SystemExit, match=r"two builds of sbom\.cdx\.json differ"):
        release(tags=True)
    assert not run("git", "tag")
    assert not Path("dist").exists()


@pytest.mark.usefixtures("_project")
def test_a_release_needs_its_changelog_and_a_recording_of_its_own_code() -> None:
    assert obstacle("1.0.0") == ""
    assert "under development" in obstacle("1.0.0.dev0")
    assert "no heading" in obstacle("1.0")
    Path("small.py").write_text("changed = True\n")
    with pytest.raises(SystemExit, match="commit or stash"):
        release(tags=True)
    commit()
    assert "small.py has changed since" in obstacle("1.0.0")
    RECORDING.unlink()
    assert "is missing" in obstacle("1.0.0")


def test_the_chart_has_the_projects_version() -> None:
    version = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]["version"]
    chart = yaml.safe_load((ROOT / "deploy/helm/quorum/Chart.yaml").read_text("utf-8"))
    assert (chart["appVersion"], chart["version"]) == (version, version.replace(".dev", "-dev"))
