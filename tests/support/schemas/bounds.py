"""Tables with the bounds of every event field, and golden events with one value changed.

The tables repeat the bounds on purpose: a bound that is relaxed in `schemas/` must be relaxed here too.
"""

from decimal import Decimal
from typing import cast

import msgspec
from msgspec import inspect

from quorum.schemas.base import Event, Record
from quorum.schemas.events.accounting import DayOpen, MoveMeasured
from quorum.schemas.events.control import HistoryGiven, PastBar, PastCall, Reading
from quorum.schemas.events.decisions import Checked, Clamp, ConsensusFailed, Route, TradeApproved, Vote
from quorum.schemas.events.documents import PassagesRetrieved
from quorum.schemas.events.execution import OrderRequested, Trail
from quorum.schemas.events.lessons import LessonProposed, Sample
from quorum.schemas.events.operations import BookValue, JournalProcessed, PositionValue
from quorum.schemas.events.parts import (
    AccountPart,
    CandlesPart,
    FigurePart,
    Passage,
    ReturnsPart,
    TermsPart,
    ValuePart,
    VotePart,
)
from quorum.schemas.events.rollout import CandidateScored, Performance
from quorum.schemas.events.targets import EntryCap, EntryChecked, Leg, Levels, Target, TargetsStated
from quorum.schemas.events.trades import Neighbour, TradesRecalled
from quorum.schemas.events.verdicts import (
    Brief,
    InstructionPart,
    OpinionPart,
    PricePart,
    QuestionAsked,
    TextPart,
)
from quorum.schemas.topics import EVENT_TYPES
from tests.support.schemas.samples import full

PARTS: dict[type[Record], tuple[type[Record], str, int | None]] = {
    Vote: (ConsensusFailed, "votes", 1),
    Trail: (OrderRequested, "trails", 0),
    Clamp: (TradeApproved, "clamps", 0),
    Checked: (TradeApproved, "checks", 0),
    Route: (TradeApproved, "routes", 0),
    Neighbour: (TradesRecalled, "neighbours", 0),
    PastBar: (HistoryGiven, "bars", 0),
    PastCall: (HistoryGiven, "calls", 0),
    DayOpen: (MoveMeasured, "opens", 0),
    Sample: (LessonProposed, "samples", 0),
    Performance: (CandidateScored, "performance", None),
    InstructionPart: (QuestionAsked, "prompt", 0),
    PricePart: (QuestionAsked, "prompt", 1),
    TextPart: (QuestionAsked, "prompt", 3),
    TermsPart: (QuestionAsked, "prompt", 4),
    CandlesPart: (QuestionAsked, "prompt", 5),
    ValuePart: (QuestionAsked, "prompt", 6),
    VotePart: (QuestionAsked, "prompt", 7),
    AccountPart: (QuestionAsked, "prompt", 8),
    ReturnsPart: (QuestionAsked, "prompt", 9),
    FigurePart: (QuestionAsked, "prompt", 10),
    OpinionPart: (QuestionAsked, "prompt", 11),
    Brief: (QuestionAsked, "briefs", 0),
    Passage: (PassagesRetrieved, "passages", 0),
    Reading: (HistoryGiven, "readings", 0),
    Target: (TargetsStated, "targets", 0),
    Leg: (Target, "legs", 0),
    Levels: (Leg, "levels", None),
    BookValue: (JournalProcessed, "valuation", None),
    PositionValue: (BookValue, "positions", 0),
    EntryCap: (EntryChecked, "caps", 0),
}
"""Location of each part in a golden event: the record that has it, field and, in a list, index."""
RECORDS: dict[str, type[Record]] = {kind.__name__: kind for kind in (*EVENT_TYPES, *PARTS)}

NUMBERS = {
    "market price": """
        PastBar.open AdviceGiven.price
        TradeTicked.price QuoteTicked.bid QuoteTicked.ask BarClosed.open BarClosed.high BarClosed.low BarClosed.close
        TradeProposed.price PastBar.high PastBar.low PastBar.close""",
    "price": """
        Leg.limit Leg.trigger Levels.take_profit_pct CheckRequested.price
        VerdictGiven.stop_price VerdictGiven.target_price ConsensusReached.stop_price ConsensusReached.target_price
        PricePart.close AdviceGiven.cost
        TradeRequested.limit_price TradeRequested.stop_price TradeRequested.take_profit_price""",
    "price paid": "OrderFilled.price TradeApproved.price OrderRequested.takeover_price",
    "level": """
        PlacementStarted.stop_price PlacementChanged.trigger_price
        PlacementStarted.limit_price PlacementStarted.trigger_price CorporateActionApplied.tick_size
        OrderRequested.trigger_pct AdviceGiven.stop_price AdviceGiven.take_profit_price
        OrderRequested.limit_price OrderRequested.trigger_price Trail.distance Trail.after_gain
        TradeApproved.stop_price TradeApproved.take_profit_price OrderRequested.trigger_distance
        TradeApproved.stop_distance
        TradeApproved.take_profit_distance TradeApproved.collar_price TradeProposed.trigger_price
        TradeApproved.trigger_price TradeApproved.stop_pct
        TradeApproved.take_profit_pct StopProposed.stop_price StopApproved.stop_price""",
    "size": """
        PlacementStarted.quantity PlacementChanged.quantity CorporateActionApplied.lot_size
        TradeTicked.size OrderRequested.quantity OrderFilled.quantity TradeApproved.quantity
        ConfirmationRequested.quantity TradeRequested.max_quantity""",
    "size or zero": """
        QuoteTicked.bid_size QuoteTicked.ask_size BarClosed.volume OrderFilled.leaves_quantity
        PlacementChanged.filled""",
    "notional": "ConfirmationRequested.notional OrderRequested.max_notional TradeApproved.max_notional"
    " OrderRequested.max_cost TradeApproved.max_cost",
    "amount": """
        VerdictGiven.cost_usd VerdictFailed.cost_usd ModelCallStarted.worst_cost_usd ModelCallEnded.cost_usd
        Route.price Route.net_price Clamp.before Clamp.after PositionChanged.average_price
        EquityMarked.gross_exposure JournalProcessed.gross_quantity""",
    "price or zero": """
        Levels.stop Levels.take_profit
        PositionAdjusted.price ReleaseRequested.price WriteOffRequested.price
        CorporateActionTaken.per_share CorporateActionApplied.price""",
    "change": """PositionAdjusted.quantity CorporateActionApplied.held CorporateActionApplied.quantity
        TradeRequested.seen_position AdviceGiven.held AdviceGiven.entry""",
    "above zero": """
        CandlesPart.bar_s
        CorporateActionApplied.new_shares CorporateActionApplied.old_shares
        BarClosed.interval_ns HistoryGiven.interval_ns SentimentMeasured.interval_ns PastCall.horizon_ns
        VerdictGiven.horizon_ms OutcomeMeasured.horizon_ms PredictionsScored.predictions
        ModelCallStarted.attempt ToolCalled.step Vote.weight TradeClosed.number Neighbour.number""",
    "not negative": """
        TextPart.delay_s PricePart.range_weeks
        TargetsStated.saw TargetsStated.epoch TargetsStated.bars_needed
        PastBar.volume TermsPart.bar_s TermsPart.horizon_min TermsPart.every_min AccountPart.positions
        TradesReviewed.trades TradesReviewed.losses TradesReviewed.missing Sample.trades Sample.wins Sample.others
        Performance.outcomes Performance.drawdown Performance.lag Performance.rounds Performance.missed
        LossesSearched.tried LossesSearched.tested LossesSearched.passed
        TweetPosted.followers TweetPosted.retweets SentimentMeasured.tweets SentimentMeasured.news
        VerdictGiven.prompt_tokens VerdictGiven.reply_tokens VerdictGiven.latency_ms VerdictFailed.latency_ms
        VerdictFailed.prompt_tokens VerdictFailed.reply_tokens ModelCallEnded.prompt_tokens ModelCallEnded.reply_tokens
        VerdictGiven.place VerdictFailed.place ModelCallStarted.place ToolCalled.place VerdictFailed.http_status
        ModelCallEnded.latency_ms ModelCallStarted.step OutcomeMeasured.best_pct
        PredictionsScored.gains_pct PredictionsScored.losses_pct PredictionsScored.profit_factor
        ConsensusReached.agree ConsensusReached.of PricePart.atr PricePart.volatility
        InstructionPart.sample CorporateActionApplied.factor
        PricePart.texts_left_out TextPart.retellings TermsPart.opens_in_min
        ReturnsPart.peers BookValue.stale_count
        PricePart.bars PricePart.text_count NewsFlagged.score JournalProcessed.orders JournalProcessed.requests
        JournalProcessed.bars_needed JournalProcessed.working_orders SoftwareChanged.part""",
    "not positive": "OutcomeMeasured.worst_pct PricePart.drawdown",
    "0 to 1": """
        VotePart.confidence OpinionPart.confidence PastCall.confidence
        LessonProposed.p_value Performance.accuracy Performance.low Performance.high Performance.one_sided
        VerdictGiven.confidence VerdictGiven.size_hint ConsensusReached.confidence ConsensusReached.size_hint
        TradeProposed.confidence PortfolioScaled.scale
        Vote.confidence QuestionScreened.confidence TradeProposed.conviction OutcomeMeasured.confidence
        PredictionsScored.accuracy PredictionsScored.mean_confidence PredictionsScored.brier
        SentimentMeasured.positive_share Neighbour.similarity Neighbour.weight TradesRecalled.win_rate
        SentimentMeasured.negative_share""",
    "-1 to 1": """
        NewsVetted.sentiment SentimentMeasured.mean_score TextPart.sentiment PricePart.text_sentiment""",
    "funding rate": "FundingSettled.rate",
    "0 to 100": "PricePart.rsi Levels.stop_pct Levels.trail_pct TargetsStated.tolerance_pct",
    "time": """
        Passage.observed_at PassagesRequested.deadline_at
        ReturnsPart.observed_at FigurePart.observed_at FigurePart.about
        TermsPart.observed_at CandlesPart.observed_at ValuePart.observed_at VotePart.observed_at
        AccountPart.observed_at Reading.about Reading.observed_at
        PredictionsScored.since PredictionsScored.until
        LessonProposed.expires_at Sample.start Sample.end
        PlacementStarted.send_by TradeClosed.opened_at Neighbour.closed_at
        QuestionAsked.deadline_at ConfirmationRequested.expires_at PricePart.observed_at TextPart.observed_at
        MoveMeasured.started_at MoveMeasured.ended_at DayOpen.at PastCall.made_at
        BacklogFound.until""",
    "time or zero": """
        Target.until TargetsStated.bar_end HaltRequested.until
        AdviceGiven.levels_set_at
        HistoryGiven.adjusted_until HistoryGiven.split_at PastBar.opened_at ValuePart.about TermsPart.asked_at
        NewsFlagged.expires_at OrderRequested.expires_at OrderRequested.place_by TradeApproved.expires_at
        OrderRequested.place_from
        TradeApproved.place_by BreakerTripped.until JournalProcessed.due JournalProcessed.warm_at
        JournalProcessed.unanswered_since
        ExecutorReported.counted_at BookValue.priced_at BookValue.opens_at PositionValue.priced_at
        AnalysisRequested.last_asked_at TermsPart.last_asked_at OutcomeMeasured.started_at OutcomeMeasured.ended_at
        NoticeQueued.expires_at""",
    "any": """
        PositionWanted.position PositionValue.price
        Leg.size EntryCap.notional CheckRequested.notional CheckRequested.stop_price
        FigurePart.value FigurePart.year_before
        PricePart.range_low PricePart.range_high VotePart.stop_price VotePart.target_price
        Reading.value TermsPart.round_trip_bps CandlesPart.last_price ValuePart.value ValuePart.masked
        VotePart.return_pct AccountPart.position_pct AccountPart.cash_pct AccountPart.entry_price AccountPart.quantity
        AccountPart.equity TermsPart.last_close MoveMeasured.return_pct DayOpen.return_pct
        Sample.mean_pct Sample.others_mean_pct Performance.lead SeriesPublished.reading
        NewsFlagged.move_pct BreakerTripped.limit BreakerTripped.value OutcomeMeasured.return_pct
        Route.fee_bps PricePart.return_since_ask PricePart.ema_fast PricePart.ema_slow
        TradeClosed.return_pct Neighbour.return_pct""",
    "money": """
        AccountReconciled.balance AccountReconciled.other_holding OtherHoldingChanged.quantity TradeClosed.pnl
        OrderFilled.fee OrderFilled.market_price Clamp.value FundingPaid.amount CorporateActionApplied.cash
        PositionChanged.quantity PositionChanged.realised_pnl PositionChanged.fee PositionChanged.cash
        PositionChanged.total_realised_pnl PositionChanged.total_fees
        EquityMarked.equity EquityMarked.cash EquityMarked.unrealised_pnl EquityMarked.realised_pnl
        EquityMarked.fees BookValue.equity BookValue.profit PositionValue.unrealised_pnl""",
}
BAD_NUMBERS = {
    "price or zero": ("-0.5", "100000000000000"),
    "change": ("10000000000000000000", "-10000000000000000000"),
    "price": ("0", "-0.5", "-1", "1E-19", "1E-300", "10000000000000"),
    "market price": ("0", "1E-19", "-1E-19", "1E-300", "10000000000000", "-10000000000000"),
    "price paid": ("0", "-1E-21", "-100000000000000", "1E-21", "1E-300", "100000000000000"),
    "level": ("0", "-0.5", "-1", "1E-37", "1E-300", f"1{25 * '0'}"),
    "size": ("0", "-0.5", "-1", "1E-19", "1E-300", "10000000000000000000"),
    "size or zero": ("-0.5", "-1", "-0.0001", "10000000000000000000"),
    "notional": ("0", "-0.5", "-1", "1E-37", f"1{32 * '0'}"),
    "amount": ("-0.5", "-1", "-0.0001", f"1{32 * '0'}"),
    "money": (f"1{32 * '0'}", f"-1{32 * '0'}"),
    "above zero": ("0", "-0.5", "-1"),
    "not negative": ("-0.5", "-1", "-0.0001"),
    "not positive": ("0.5", "1"),
    "0 to 1": ("-0.01", "1.01", "-1", "2"),
    "-1 to 1": ("-1.01", "1.01", "-2", "2"),
    "funding rate": ("-0.11", "0.11"),
    "0 to 100": ("-0.01", "100.01"),
    "time": ("0", "-1", "1700000000", "1700000000000", "1700000000000000", "4102444800000000000"),
    "time or zero": ("-1", "1", "1700000000", "1700000000000", "1700000000000000", "4102444800000000000"),
    "any": (),
}
GOOD_NUMBERS = {
    "price or zero": ("0", "0.01", "10000000000000"),
    "change": ("0", "-0.01", "1000000000000000000", "-1000000000000000000"),
    "price": ("1", "0.00000001", "1E-12", "1E-18", "10000000", "1000000000000"),
    "market price": ("1", "0.00000001", "1E-12", "1E-18", "10000000", "1000000000000"),
    "price paid": ("1", "-37.63", "0.00000001", "1E-18", "1E-20", "10000000000000"),
    "level": ("1", "0.00000001", "1E-36", f"1{24 * '0'}"),
    "size": ("1", "0.00000001", "1E-18", "1000000000000000000"),
    "size or zero": ("0", "1", "0.00000001", "1000000000000000000"),
    "notional": ("1", "0.01", "1E-36", f"1{31 * '0'}"),
    "amount": ("0", "0.01", f"1{31 * '0'}"),
    "money": ("0", "-0.01", f"1{31 * '0'}", f"-1{31 * '0'}"),
    "above zero": ("1",),
    "not negative": ("0", "1"),
    "not positive": ("0", "-1"),
    "0 to 1": ("0", "0.5", "1"),
    "-1 to 1": ("-1", "0", "1"),
    "funding rate": ("-0.1", "0", "0.1"),
    "0 to 100": ("0", "100"),
    "time": ("1700000000000000000", "31536000000000001", "4102444799999999999"),
    "time or zero": ("0", "1700000000000000000"),
    "any": ("0", "1", "-1"),
}
MULTILINE = {
    320_000: "BookChangeRequested.settings BookChanged.settings",
    20_000: """
        TweetPosted.text NewsPublished.text VerdictGiven.reasoning ModelCallEnded.reply AlertRaised.text
        ProcessingFailed.error ModelCallStarted.sent ToolCalled.arguments ToolCalled.result
        Brief.text NoticeQueued.text
        InstructionPart.text TextPart.text TextPart.last_headline""",
    2_000: """
        Target.reason StrategyFailed.error StrategyWarned.text EntryCap.reason HaltRequested.reason
        Brief.role OpinionPart.text VotePart.reason
        Passage.text PassagesRequested.query PassagesRetrieved.failure
        LessonApproved.reason LessonDismissed.reason RulesChanged.reason RulesProposed.reason
        PromotionRequested.reason DemotionRequested.reason CandidateScored.objection ModelStageChanged.reason
        ExecutorReported.problem PlacementChanged.reason DifferenceFound.text DifferenceFound.advice
        ExecutorReported.left ExecutorReported.others
        TweetPosted.url NewsPublished.title NewsPublished.url VerdictGiven.risk_note VerdictFailed.detail
        ModelCallEnded.detail PositionWanted.reason
        OrderRejected.reason OrderCanceled.reason CancelRequested.reason BookPaused.reason BookResumed.reason
        TradeDeclined.reason KillSwitchPulled.reason NewsFlagged.claim NewsFlagged.excerpt TradeProposed.reason
        TradeConfirmed.reason
        TradeRejected.reason TextAccepted.reason TextRejected.reason RecordRefused.reason
        BookChangeRequested.reason BookRetirementRequested.reason BookChangeRefused.reason Vote.ignored
        TradeRequested.reason TradeWithdrawn.reason WriteOffRequested.reason UnlockRequested.reason""",
}
"""Texts that may contain line breaks, by maximum length. Every other text is a single-line name."""
NAME_CHARS = 512
MAY_BE_EMPTY = """
    TermsPart.symbol VotePart.reason
    Target.reason StrategyFailed.error StrategyWarned.text EntryCap.reason HaltRequested.reason
    Passage.source Passage.title Passage.text PassagesRequested.query PassagesRetrieved.failure
    AccountPart.currency Brief.text OutcomeMeasured.question OutcomeMeasured.revises MoveMeasured.revises
    PastCall.outcome RecordGiven.instrument RecordGiven.deployment RecordGiven.signature
    AdviceGiven.deployment AdviceGiven.signature InstructionPart.language
    NoticeQueued.text NoticeQueued.incident PortfolioScaled.limit
    PlacementStarted.stop PlacementChanged.order
    PlacementStarted.partner PlacementChanged.venue_order PlacementChanged.reason DifferenceFound.text
    DifferenceFound.advice OrderFilled.fee_currency FundingPaid.currency
    Checked.limit Checked.limit_value Checked.value Checked.reason
    Route.excluded TradeApproved.style OrderRequested.replaces
    TweetPosted.author TweetPosted.url NewsPublished.source NewsPublished.text NewsPublished.url
    VerdictGiven.parameters_sha256 VerdictGiven.model_version VerdictGiven.repeats VerdictFailed.parameters_sha256
    VerdictFailed.repeats ModelCallEnded.detail ModelCallEnded.reply ModelCallEnded.reply_sha256
    VerdictGiven.session VerdictFailed.session ModelCallStarted.session ModelCallStarted.sent ToolCalled.tool
    ToolCalled.arguments ToolCalled.result
    ModelCallEnded.model_version PositionAdjusted.order ExecutorReported.problem
    ExecutorReported.left ExecutorReported.others
    VerdictGiven.reasoning VerdictGiven.risk_note VerdictGiven.prompt_sha256 VerdictGiven.reply_sha256
    VerdictFailed.detail VerdictFailed.prompt_sha256 OrderAccepted.venue_order OrderRejected.reason
    OrderCanceled.reason CancelRequested.reason BookPaused.reason BookResumed.reason TradeDeclined.reason
    TradeConfirmed.reason
    KillSwitchPulled.reason NewsVetted.source NewsDiscarded.source NewsFlagged.source NewsFlagged.claim
    NewsVetted.text NewsDiscarded.text NewsFlagged.excerpt TextAccepted.reason TextRejected.reason Vote.verdict
    Vote.failure Vote.ignored AlertRaised.refuses
    AlertRaised.code BookPaused.deployment BookPaused.signature BookResumed.deployment
    BookResumed.signature TradeConfirmed.deployment TradeConfirmed.signature TradeDeclined.deployment
    TradeDeclined.signature TextAccepted.deployment TextAccepted.signature TextRejected.deployment
    TextRejected.signature KillSwitchPulled.deployment KillSwitchPulled.signature RulesChanged.deployment
    RulesChanged.reason RulesChanged.signature BookChangeRequested.deployment BookChangeRequested.signature
    BookRetirementRequested.deployment BookRetirementRequested.signature HistoryGiven.deployment
    HistoryGiven.signature Clamp.reason BreakerTripped.reason PositionWanted.reason
    ConfirmationRequested.breaker TradeProposed.reason TradeProposed.consensus TradeRejected.reason
    TradeRejected.limit TradeRejected.limit_value TradeRejected.value AlertRaised.text ProcessingFailed.error
    ReturnsPart.market Brief.role Brief.prompt_sha256 OpinionPart.text
    RecordRefused.reason InstructionPart.text TextPart.source TextPart.text TextPart.about
    TextPart.last_headline TermsPart.name TermsPart.zone
    BookChangeRequested.reason BookChangeRequested.replaces_sha256
    BookRetirementRequested.reason BookChangeRefused.reason SoftwareChanged.previous_version
    SoftwareChanged.previous_code_sha256 SoftwareChanged.state_sha256 SoftwareChanged.commit
    OrderAccepted.signature OrderRejected.signature OrderFilled.signature OrderCanceled.signature
    OrderExpired.signature FundingPaid.signature PositionAdjusted.signature RequestCopied.signature
    PlacementStarted.signature PlacementChanged.signature OtherHoldingChanged.signature AccountReconciled.signature
    DifferenceFound.signature
    TradeRequested.reason TradeRequested.deployment TradeRequested.signature
    AnalysisRequested.deployment AnalysisRequested.signature QuestionScreened.model
    ReviewRequested.deployment ReviewRequested.signature LessonApplied.operator
    LessonApproved.reason LessonApproved.deployment LessonApproved.signature
    LessonDismissed.reason LessonDismissed.deployment LessonDismissed.signature
    PromotionRequested.reason PromotionRequested.deployment PromotionRequested.signature
    DemotionRequested.reason DemotionRequested.deployment DemotionRequested.signature
    CandidateScored.objection ModelStageChanged.version ModelStageChanged.reason ModelStageChanged.operator
    RulesProposed.reason RulesProposed.deployment RulesProposed.signature
    WriteOffRequested.reason WriteOffRequested.deployment WriteOffRequested.signature
    UnlockRequested.reason UnlockRequested.deployment UnlockRequested.signature
    TradeWithdrawn.reason TradeWithdrawn.deployment TradeWithdrawn.signature
    TradeProposed.request TradeApproved.request TradeRejected.request ConfirmationRequested.request"""


def fields_of(*kinds: type) -> list[str]:
    """Return `Record.field` for every field whose golden value has one of the types, without envelope fields."""
    found = []
    for name, record in RECORDS.items():
        envelope = set(Event.__struct_fields__) if issubclass(record, Event) else set()
        sample = part_of(record)
        fields = [field for field in record.__struct_fields__ if field not in envelope]
        found += [f"{name}.{field}" for field in fields if type(getattr(sample, field)) in kinds]
    return found


def part_of(kind: type[Record]) -> Record:
    if kind in PARTS:
        owner, field, index = PARTS[kind]
        value = getattr(part_of(owner), field)
        part = value if index is None else value[index]
        assert type(part) is kind
        return part
    assert issubclass(kind, Event)
    return full(kind)


def changed(path: str, value: object) -> tuple[Event, str]:
    """Return the golden event with this field changed, and the field that a refusal must name."""
    name, field = path.split(".")
    record = RECORDS[name]
    part = msgspec.structs.replace(part_of(record), **{field: value})
    if isinstance(part, Event):
        return part, field
    owner, place, index = PARTS[record]
    parts = getattr(part_of(owner), place)
    event, outer = changed(
        f"{owner.__name__}.{place}", part if index is None else (*parts[:index], part, *parts[index + 1 :])
    )
    return event, f"{outer}.{field}" if index is None else f"{outer}[{index}].{field}"


def as_type_of(path: str, number: str) -> float | Decimal | None:
    """Convert a number to the field's type; return None if the type cannot represent it."""
    name, field = path.split(".")
    kind = type(getattr(part_of(RECORDS[name]), field))
    if kind is int:
        return int(number) if "." not in number else None
    return kind(number)  # type: ignore[no-any-return]


def is_enum(path: str) -> bool:
    """Return whether the field accepts only words from a fixed list."""
    name, field = path.split(".")
    info = cast("inspect.StructType", inspect.type_info(RECORDS[name]))
    (kind,) = (found.type for found in info.fields if found.name == field)
    return any(isinstance(each, inspect.LiteralType) for each in getattr(kind, "types", [kind]))


CASES = [(path, rule) for rule, paths in NUMBERS.items() for path in paths.split()]
ENUMS = [path for path in fields_of(str) if is_enum(path)]
TEXTS = [path for path in fields_of(str) if not is_enum(path)]
LIMITS = {path: limit for limit, paths in MULTILINE.items() for path in paths.split()}
