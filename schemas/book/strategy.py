"""A book's rule, and how votes bear on it."""

from typing import Annotated, Final, Literal, get_args

import msgspec

from quorum.schemas.book.code import Code
from quorum.schemas.book.features import FeatureSettings
from quorum.schemas.book.settings import (
    AverageRanges,
    Minutes,
    Seconds,
    Section,
    Share,
    within,
)
from quorum.schemas.events.decisions import Mode

LARGEST_PARAMETER = 1e15
Parameter = Annotated[float, within(-LARGEST_PARAMETER, LARGEST_PARAMETER)]

DEFAULT_RULE: Final = "ema_cross"
"""The library's rule that a book has unless it names another. A book stores its name, and the source of any other."""
RuleName = Literal["ema_cross", "none", "portfolio_vote", "external"]
RULE_NAMES: tuple[RuleName, ...] = get_args(RuleName)
_FEATURE_BY_PARAMETER = {"fast.period": "ema_fast", "slow.period": "ema_slow"}
"""The parameters of the default rule, with the settings under `features` that give their values."""


class StrategySettings(Section, frozen=True, kw_only=True):
    """The trading rule, how it combines with the models' vote, and the default stop-loss and take-profit."""

    mode: Mode = "consensus"
    """How the models' vote and the trading rule combine. `consensus` enters when both agree, and exits when either
    turns against the position. `override` also lets a very confident vote trade without the rule. In `advisory`, the
    rule trades and the vote can only veto an entry. A book without voters defaults to `advisory`."""
    bias_ttl_min: Minutes = 60
    """The horizon: how long the result of a vote stays in force, and over what time each answer is scored, in minutes
    of trading time. With daily bars, 1,440 is one session."""
    rule: RuleName | Code = DEFAULT_RULE
    """The trading rule: a Python file relative to the book, or a name from `quorum strategy list`. With `none`, the
    vote alone decides. With `portfolio_vote`, the voters answer with portfolio weights for all instruments. With
    `external`, another program sends the target positions, over HTTP or on the topic `external-targets`."""
    settings: dict[str, Parameter] = msgspec.field(default={}, name="with")
    """Values for the parameters of the rule and its indicators. For example, `{buy: 25, strength.period: 10}` sets the
    rule's parameter `buy` and the period of its indicator `strength`."""
    override_confidence: Share = 0.8
    """In mode `override`: the confidence at or above which a vote trades without the rule's agreement."""
    hold_exits: bool = False
    """Close the position when the voters agree on HOLD."""
    stop_atr: AverageRanges | None = None
    """Distance of the stop-loss from the entry price, in average true ranges (ATRs). A vote may set a closer stop. With
    null, the book adds no stop of its own."""
    take_profit_atr: AverageRanges | None = None
    """Distance of the take-profit from the entry price, in average true ranges (ATRs). A vote may set a closer
    take-profit. With null, the book adds none of its own."""
    limit_expiry_s: Seconds | None = None
    """Time after which an unfilled limit or stop entry of a rule or an operator expires, in seconds. A rule can
    override it for one order with `bars`. With null, a rule's entry does not expire, and a manual entry expires after
    five bars or an hour, whichever is longer. An `external` strategy ends its entries itself."""
    flat_before_close_min: Annotated[int, within(1, 720)] | None = None
    """Close all positions this many minutes before the end of each trading day. This applies to instruments with a
    `calendar`. A position that the strategy still wants is opened again at the next open. Null keeps positions
    overnight."""

    @property
    def is_hosted(self) -> bool:
        """Whether the strategy is a built-in rule or a Python file that Quorum runs, not a vote or another program."""
        return self.rule not in ("none", "portfolio_vote", "external")

    @property
    def code(self) -> Code | None:
        """The strategy file, or None if the book stores only a name."""
        return None if isinstance(self.rule, str) else self.rule

    # What the book's other settings mean for the default rule

    @property
    def features_read(self) -> dict[str, str]:
        """The names of the settings under `features` that the rule reads, by parameter. `with` overrides them."""
        if self.rule != DEFAULT_RULE:
            return {}
        return {name: feature for name, feature in _FEATURE_BY_PARAMETER.items() if name not in self.settings}

    @property
    def may_have_parameters(self) -> bool:
        """Whether the rule may have the parameters that `with` names. Those of a file are known once it is loaded."""
        is_known = self.rule == DEFAULT_RULE and self.settings.keys() <= _FEATURE_BY_PARAMETER.keys()
        return is_known or self.code is not None

    @property
    def follows_book_averages(self) -> bool:
        """Whether the book's own two averages tell which side the rule wants."""
        return self.features_read == _FEATURE_BY_PARAMETER

    @property
    def reenters_on_a_vote(self) -> bool:
        """Whether a stopped trade is entered again at the next vote, even if the rule waits for a new signal."""
        return self.rule == DEFAULT_RULE and self.mode != "advisory"

    def parameters(self, features: FeatureSettings) -> dict[str, float]:
        """Return the values that the book gives to the rule's parameters: in `with`, or under `features`."""
        return {name: getattr(features, feature) for name, feature in self.features_read.items()} | self.settings

    def warm_up_bars(self, features: FeatureSettings) -> int:
        """Return the longest period that the rule takes from `features`; 0 if it takes none."""
        return max((getattr(features, feature) for feature in self.features_read.values()), default=0)
