"""Provides numba, without the settings that it would read from `.numba_config.yaml` in the working directory.

That file may be a stranger's. It can name a cache, whose pickles and machine code numba would run. NUMBA_ variables
still apply.
"""

from contextlib import chdir, nullcontext
from pathlib import Path

from quorum.importpath import STANDARD_LIBRARY

with chdir(STANDARD_LIBRARY) if Path(".numba_config.yaml").exists() else nullcontext():  # numba reads it on import
    import numba
    from numba.core import config

config._config_fname = ""  # noqa: SLF001 - numba has no switch for it
config.reload_config()  # type: ignore[no-untyped-call]

__all__ = ["numba"]
