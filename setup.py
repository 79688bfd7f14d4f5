"""Writes the git commit into the wheel, so that logs can name it. All other settings are in pyproject.toml."""

import os
import runpy
from pathlib import Path

from setuptools import setup
from setuptools.command.build_py import build_py


class BuildWithCommit(build_py):
    """Takes the commit from the source, or else from QUORUM_COMMIT: Docker's build context has no repository."""

    def run(self) -> None:
        """Copy the packages, and write the commit into the copy."""
        super().run()
        if self.editable_mode:
            return
        finder = runpy.run_path("replay/commit.py")
        commit = finder["this_commit"]() or os.environ.get("QUORUM_COMMIT", "")
        if commit and not finder["COMMIT"].fullmatch(commit):
            raise SystemExit(f"QUORUM_COMMIT={commit} is not a full commit; use the output of `git rev-parse HEAD`")
        Path(self.build_lib, "quorum", "replay", finder["STAMP"]).write_text(f"{commit}\n", "utf-8")


setup(cmdclass={"build_py": BuildWithCommit})
