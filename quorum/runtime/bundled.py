"""The repository's folders that are installed with Quorum, so that they can be used without a clone.

The build runs this file too, so it imports only the standard library.
"""

from pathlib import Path

PACKAGE = Path(__file__).parents[1]
FOLDERS = ("examples", "docs")
IN_PACKAGE = "bundled"
"""The folder inside an installed package that contains them. In a clone, they are beside the package."""
LEFTOVERS = ("__pycache__", "node_modules", "runs", ".ipynb_checkpoints", ".env*", "*.joblib", "my_rule.py")
"""What running the examples leaves in a clone."""


def bundled_files(folder: str) -> dict[Path, Path]:
    """Return the files of one of `FOLDERS`: each relative path, such as examples/btc.yaml, with the file's location."""
    root = PACKAGE / IN_PACKAGE if (PACKAGE / IN_PACKAGE).is_dir() else PACKAGE.parent
    files = {path.relative_to(root): path for path in sorted((root / folder).rglob("*")) if path.is_file()}
    return {name: path for name, path in files.items() if not any(map(_is_leftover, (name, *name.parents)))}


def _is_leftover(path: Path) -> bool:
    return any(map(path.match, LEFTOVERS))
