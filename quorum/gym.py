"""Importing this registers Quorum's environments with Gymnasium. See docs/strategies.md."""

from gymnasium import register

for _name, _continuous in (("quorum/Trading-v0", False), ("quorum/TradingContinuous-v0", True)):
    register(
        _name,
        entry_point="quorum.research.gym.env:make",
        vector_entry_point="quorum.research.gym.env:make_vec",
        kwargs={"continuous": _continuous},
    )
