"""Runs `quorum sweep ARGUMENTS` on a machine that may be taken away, and keeps its folder under $RESULTS/MATRIX/."""

import os
import signal
import subprocess
import sys
from pathlib import Path

from quorum.connectors.store.opening import open_store

kept = open_store(f"{os.environ['RESULTS']}/{Path(sys.argv[1]).stem}")
folder = open_store("experiment")
for each in kept.list(""):
    folder.put(each.key, kept.get(each.key) or b"")
with subprocess.Popen([sys.executable, "-m", "quorum.cli", "sweep", *sys.argv[1:], "--out", "experiment"]) as sweep:
    signal.signal(signal.SIGTERM, lambda *_: sweep.send_signal(signal.SIGINT))  # Ctrl-C keeps the finished rows
for each in folder.list(""):
    kept.put(each.key, folder.get(each.key) or b"")
sys.exit(sweep.returncode)
