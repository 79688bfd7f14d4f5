"""Benchmarks measure compiled kernels, however short their runs are, unless QUORUM_KERNELS says otherwise."""

import os

from quorum.runtime import jit

if "QUORUM_KERNELS" not in os.environ:
    jit.process.forced = "compiled"
