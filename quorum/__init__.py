"""An event-sourced trading system in which language models vote and never have the last word.

Each public name is imported when it is first used, so `import quorum` loads neither numpy nor Arrow.
"""

TYPE_CHECKING = False  # not from typing: until `quorum.runtime.import_path` has run, a module may be a stranger's file

_MODULES = {
    **dict.fromkeys("FLAT LONG REMOVE SHORT Bar Position Want formula indicator rule".split(), "quorum.series.define"),
    **dict.fromkeys("Account Cap Entry Halt breaker risk_check".split(), "quorum.series.checks"),
    **dict.fromkeys("Day portfolio".split(), "quorum.series.portfolio"),
    "CaveatWarning": "quorum.research.backtest",
    "Comparison": "quorum.research.comparison",
    "Run": "quorum.research.run",
    "Sweep": "quorum.research.comparison",
    "Table": "quorum.research.table",
    "compare": "quorum.research.comparison",
    "features": "quorum.research.features",
    "luck": "quorum.research.comparison",
    "backtest": "quorum.research.backtest",
    "sweep": "quorum.research.backtest",
    "history": "quorum.strategies.host.history",
    "columns": "quorum.strategies.columns.definition",
    "QuorumError": "quorum.schemas.errors",
}
"""Public name to the module that defines it. The imports below repeat this for editors and type checkers."""

if TYPE_CHECKING:
    from quorum.research.backtest import CaveatWarning as CaveatWarning
    from quorum.research.backtest import backtest as backtest
    from quorum.research.backtest import sweep as sweep
    from quorum.research.comparison import Comparison as Comparison
    from quorum.research.comparison import Sweep as Sweep
    from quorum.research.comparison import compare as compare
    from quorum.research.comparison import luck as luck
    from quorum.research.features import features as features
    from quorum.research.run import Run as Run
    from quorum.research.table import Table as Table
    from quorum.schemas.errors import QuorumError as QuorumError
    from quorum.series.checks import Account as Account
    from quorum.series.checks import Cap as Cap
    from quorum.series.checks import Entry as Entry
    from quorum.series.checks import Halt as Halt
    from quorum.series.checks import breaker as breaker
    from quorum.series.checks import risk_check as risk_check
    from quorum.series.define import FLAT as FLAT
    from quorum.series.define import LONG as LONG
    from quorum.series.define import REMOVE as REMOVE
    from quorum.series.define import SHORT as SHORT
    from quorum.series.define import Bar as Bar
    from quorum.series.define import Position as Position
    from quorum.series.define import Want as Want
    from quorum.series.define import formula as formula
    from quorum.series.define import indicator as indicator
    from quorum.series.define import rule as rule
    from quorum.series.portfolio import Day as Day
    from quorum.series.portfolio import portfolio as portfolio
    from quorum.strategies.columns.definition import columns as columns
    from quorum.strategies.host.history import history as history
else:
    __all__ = list(_MODULES)

    def __getattr__(name: str) -> object:
        from importlib import import_module  # noqa: PLC0415 - as for TYPE_CHECKING

        if name == "replay":
            raise AttributeError("the function that runs a backtest is called `quorum.backtest`")
        if name not in _MODULES:
            raise AttributeError(f"module 'quorum' has no attribute {name!r}")
        return getattr(import_module(_MODULES[name]), name)

    def __dir__() -> list[str]:
        return __all__
