"""Adds the examples, the docs and the git commit to the wheel. All other settings are in pyproject.toml."""

import os
import runpy
import shutil
from pathlib import Path

from setuptools import setup
from setuptools.command.build_py import build_py


class Build(build_py):
    """Copies the packages, and adds what an installation needs from outside them."""

    def run(self) -> None:
        """Build. An editable installation reads everything from the clone, and needs no additions."""
        super().run()
        if not self.editable_mode:
            self.add_bundled_folders()
            self.add_commit()

    def add_bundled_folders(self) -> None:
        """Copy the folders that `quorum new examples` writes out."""
        bundled = runpy.run_path("quorum/runtime/bundled.py")
        root = Path(self.build_lib, "quorum", bundled["IN_PACKAGE"])
        shutil.rmtree(root, ignore_errors=True)  # an earlier build may have left files that are gone since
        for folder in bundled["FOLDERS"]:
            for name, original in bundled["bundled_files"](folder).items():
                (root / name).parent.mkdir(parents=True, exist_ok=True)
                shutil.copyfile(original, root / name)

    def add_commit(self) -> None:
        """Write the commit that logs will name. Docker's build context has no repository, and sets QUORUM_COMMIT."""
        finder = runpy.run_path("replay/commit.py")
        commit = finder["this_commit"]() or os.environ.get("QUORUM_COMMIT", "")
        if commit and not finder["COMMIT"].fullmatch(commit):
            raise SystemExit(f"QUORUM_COMMIT={commit} is not a full commit; use the output of `git rev-parse HEAD`")
        Path(self.build_lib, "quorum", "replay", finder["STAMP"]).write_text(f"{commit}\n", "utf-8")


setup(cmdclass={"build_py": Build})
