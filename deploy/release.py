"""Build the files of a release from the last commit into dist/, and with --tag sign them.

See "Make a release" in CONTRIBUTING.md.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
import zipfile
from hashlib import sha256
from pathlib import Path

DIST = Path("dist")
LOCKS = ("core.lock", "runtime.lock")


def run(*command: str | Path, cwd: Path | None = None, **environment: str) -> str:
    """Return what a command prints, or exit with its error."""
    done = subprocess.run(
        command, cwd=cwd, env=os.environ | environment, umask=0o022, capture_output=True, text=True, check=False
    )
    if done.returncode:
        sys.exit(f"`{' '.join(map(str, command))}` failed: {done.stderr.strip()}")
    return done.stdout.strip()


def build(out: Path) -> str:
    """Write the wheel, the locks and the SBOM of the last commit to a new folder, and return their checksums."""
    with tempfile.TemporaryDirectory() as folder:
        source = Path(folder)
        run("git", "archive", "--output", source / "source.tar", "HEAD")
        run("tar", "--extract", "--no-same-permissions", "--file", "source.tar", cwd=source)
        wheel = ("wheel", "--no-deps", "--no-index", "--no-build-isolation", "--wheel-dir", out, ".")
        run(sys.executable, "-m", "pip", *wheel, cwd=source, SOURCE_DATE_EPOCH=run("git", "log", "-1", "--format=%ct"))
        sbom = ("--pyproject", "pyproject.toml", "--output-reproducible", "--output-file", out / "sbom.cdx.json")
        run("cyclonedx-py", "requirements", *sbom, "requirements/runtime.lock", cwd=source)
        for lock in LOCKS:
            shutil.copyfile(source / "requirements" / lock, out / lock)
    sums = "".join(f"{sha256(path.read_bytes()).hexdigest()}  {path.name}\n" for path in sorted(out.iterdir()))
    (out / "SHA256SUMS").write_text(sums, "utf-8")
    return sums


def obstacle(version: str) -> str:
    """Return why the last commit cannot be released as `version`, or an empty string."""
    recording = Path(f"tests/golden/releases/{version}.zip")
    if "dev" in version:
        return f"{version} is under development; set the release's version in pyproject.toml"
    if run("git", "tag", "--list", f"v{version}"):
        return f"the tag v{version} exists; a release never changes, so choose a new version"
    if not re.search(
        rf"^## {re.escape(version)} - \d{{4}}-\d\d-\d\d$", Path("CHANGELOG.md").read_text("utf-8"), re.MULTILINE
    ):
        return f"CHANGELOG.md has no heading `## {version} - YYYY-MM-DD`; add it"
    if not recording.exists():
        return f"{recording} is missing; run `.venv/bin/python -m tests.support.upgrades.record HEAD` and commit it"
    with zipfile.ZipFile(recording) as archive:
        recorded = archive.comment.decode()
    if changed := run("git", "diff", "--name-only", recorded, "HEAD", "--", ".", f":!{recording}").split():
        return f"{changed[0]} has changed since {recording} was recorded; delete the recording and make it again"
    return ""


def release(*, tags: bool) -> None:
    """Build twice, compare, and replace dist/. With `tags`, sign the checksums in a tag."""
    if run("git", "status", "--porcelain", "--untracked-files=no"):
        sys.exit("a release contains only what is committed; commit or stash your changes")
    version = tomllib.loads(Path("pyproject.toml").read_text("utf-8"))["project"]["version"]
    if tags and (reason := obstacle(version)):
        sys.exit(reason)
    with tempfile.TemporaryDirectory() as folder:
        first = Path(folder, "first")
        second = Path(folder, "second")
        sums = build(first)
        if differing := set(sums.splitlines()) - set(build(second).splitlines()):
            sys.exit(f"two builds of {min(differing).split()[1]} differ; remove what depends on the time or the folder")
        shutil.rmtree(DIST, ignore_errors=True)
        shutil.move(first, DIST)
    print(f"{sums}two builds of {version} are identical; the files are in {DIST}/")
    if tags:
        run("git", "tag", "--sign", f"v{version}", "--message", f"Quorum {version}\n\n{sums}")
        print(f"signed the tag v{version}; publish it with `git push origin v{version}`")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tag", action="store_true", help="check that this is a release, and sign a tag")
    release(tags=parser.parse_args().tag)
