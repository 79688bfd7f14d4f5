"""Runs a user's script."""

import os
import subprocess
import sys
from pathlib import Path


def python(folder: Path, *args: str) -> str:
    """Run Python in a folder, without the user's own Jupyter kernels and settings, and return what it prints."""
    own = dict.fromkeys(("JUPYTER_DATA_DIR", "JUPYTER_CONFIG_DIR", "IPYTHONDIR"), str(folder))
    ended = subprocess.run(
        [sys.executable, *args], cwd=folder, env=os.environ | own, capture_output=True, text=True, check=False
    )
    assert ended.returncode == 0, ended.stderr
    return ended.stdout
