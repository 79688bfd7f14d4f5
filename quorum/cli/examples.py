"""`quorum examples`: writes the examples that are installed with Quorum into a folder."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Annotated

import typer

from quorum.cli.printing import say, tell
from quorum.runtime.bundled import bundled_files


def examples(
    into: Annotated[Path, typer.Option(help="Folder in which examples/ is created.")] = Path(),
    docs: Annotated[
        bool, typer.Option("--docs", help="Also write docs/, whose pages the help and the error messages refer to.")
    ] = False,
) -> None:
    """Write sample data, books and programs into the folder examples/.

    The README and the tutorials use these files, and examples/README.md says what each one shows. A file that already
    exists is never overwritten, so your edits are safe. To get the original back, delete the file and run this again.

    Example: quorum examples && quorum replay examples/btc.yaml
    """
    for folder in ("examples", "docs") if docs else ("examples",):
        _write(folder, into)
    say(f"Try next: quorum replay {shlex.quote(str(into / 'examples' / 'btc.yaml'))}")


def _write(folder: str, into: Path) -> None:
    """Write the files of a bundled folder that are missing, and name those that differ from the originals."""
    files, written = bundled_files(folder), 0
    for name, original in files.items():
        target, content = into / name, original.read_bytes()
        target.parent.mkdir(parents=True, exist_ok=True)
        try:
            with target.open("xb") as file:  # also refuses a symbolic link
                file.write(content)
            written += 1
        except FileExistsError:
            if not target.is_file() or target.read_bytes() != content:
                tell(f"{target} differs from the original, and is kept; delete it to get the original")
    already = f"; {len(files) - written:,} were already there" if written < len(files) else ""
    say(f"{into / folder}: wrote {written:,} {'file' if written == 1 else 'files'}{already}")
