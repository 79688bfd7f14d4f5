"""The template of a new BOOK.yaml. Its comments describe every setting, for `quorum new` and for forms."""

import re

BOOK = """\
# {title}
# Run it: quorum replay {file}

name: {name}  # identifies the book; lower-case letters, digits, hyphens
archive: {archive}  # market data and texts; a path relative to this file, or s3://...
currency: {currency}  # currency of cash, fees and profit
cash: 100000  # starting cash
periods_per_year: {periods_per_year}  # trading days per year, for annualized metrics: 365 or 252
mark_every_min: {mark_every_min}  # how often equity is sampled

instruments:
{instruments}
features:  # indicator lengths, in bars
  bar_s: {bar_s}  # bar length: the archive's, or the one to build from trades
  ema_fast: {ema_fast}  # fast moving average; the rule buys above ema_slow, sells below
  ema_slow: {ema_slow}  # slow moving average; trading starts after this many bars
  rsi: 14  # relative strength index
  atr: 14  # average true range, the unit of stops and targets
  volatility_decay: 0.94  # decay of the exponentially weighted variance
  regime_bars: 1000  # usual volatility; a market with 1.5 times as much is turbulent

text:  # which texts the models see
  keys: {keys}  # only texts about these; [] takes all
  sources: []  # trusted authors and publishers; [] trusts all
  max_age_s: {max_age_s}  # texts older than this on arrival are stale
  window_min: {window_min}  # how long a text appears in questions
  max_texts: 8  # newest texts per question
  max_chars: 400  # characters per text
  crash_move_pct: {crash_move_pct}  # claims of a crash or surge are flagged unless prices moved so far
  dedupe_hours: 24  # repeated texts are dropped for this long
  source_weights: {{}}  # weight of a source's tone, by name; 1 if not listed
  half_life_min: null  # age at which a text's tone counts half; null: all count the same
  defences: basic  # strict: block spoofed sources and injections, set the next three
  similar_pct: null  # similarity from which a text counts as a repeat
  corroborate_min: null  # how long a claim waits for a second source
  review_min: null  # how long a flagged text waits for a person
  meaning_pct: 0  # 60: also compare what headlines mean; 0: only their letters
  compare_facts: true  # similar headlines must agree in stance, names and numbers

models:  # voters; these three need no network and no API key
  vader: {{kind: vader, latency_ms: {voter_ms}}}  # tone of the texts, by a lexicon for social media
  textblob: {{kind: textblob, latency_ms: {voter_ms}}}  # tone of the texts, by a lexicon of adjectives
  trend: {{kind: trend, latency_ms: {voter_ms}}}  # moving averages, RSI and returns; reads no text
  # mine: {{kind: python, code: voter.py}}  # your own function (docs/voters.md)
  # small: {{kind: local, weights: a.gguf}}  # a language model on this machine
  # A hosted model costs money (docs/models.md). List it under analysts.models, too.
  # claude:
  #   kind: bedrock  # or anthropic, or openai for any compatible endpoint
  #   model_id: us.anthropic.claude-sonnet-4-5-20250929-v1:0  # the provider's name for the model
  #   region: us-east-1  # AWS region, for Bedrock
  #   endpoint: ""  # URL, if not the provider's own: http://localhost:8000/v1
  #   api_key_env: ""  # variable that holds the key, from QUORUM_KEYS; "": the host's first
  #   temperature: null  # null: not sent
  #   max_reply_tokens: null  # limit of a reply; null: 1024, or 16384 for a model that thinks longer
  #   reasoning_effort: null  # for openai: low, medium, high ...; null: not sent
  #   seed: null  # for openai; null: not sent
  #   extra_body: {{}}  # more fields for every request
  #   guardrail: ""  # ID of a Bedrock guardrail
  #   guardrail_version: ""  # required with a guardrail
  #   usd_per_million_prompt_tokens: null  # overrides the price table
  #   usd_per_million_reply_tokens: null  # overrides the price table
  #   max_concurrent: 16  # most calls in flight
  #   max_calls_per_min: null  # null: no limit
budget:  # spending caps for all models together, in USD; null: no cap
  per_call_usd: null  # worst case of one call
  per_hour_usd: null  # per clock hour
  per_day_usd: 10  # per UTC day
  per_run_usd: null  # per replay, or per gateway process
  models: {{}}  # the same caps for single models, by name
on_unrecorded: ask  # if a replay has no recorded answer: ask, fallback, hold or fail

analysts:
  models: {asked}  # {asked_says}
  every_min: {every_min}  # how often they are asked
  on_news: {on_news}  # also ask as soon as a text passes the checks
  news_cooldown_s: 60  # minimum time between questions about news
  deadline_s: 30  # later answers don't count
  prompt_version: v2  # version of the built-in prompt
  screen: ""  # cheap model that decides whether to ask the others; "": ask all
  screen_confidence: 0.6  # a HOLD at least this confident ends the question
  screen_deadline_s: 10  # then the others are asked; part of deadline_s
  prompt: null  # your own prompt file, or a built-in one: headlines, numbers
  sample: 0  # another number records a new set of answers to the same questions
  mask: false  # hide names, dates and price levels from models (docs/prompts.md)
  mask_names: []  # more names to hide in texts

consensus:
  agree: {agree}  # models that must agree; fewer give no signal
  fallback: ""  # decides alone if the others fail or are late; "": hold
  min_confidence: 0.2  # votes below this count as HOLD
  weights: equal  # accuracy: weigh each model by how often it was right
  calibrate: false  # true: replace stated confidence with the measured hit rate
  prior_outcomes: 20  # neutral outcomes added to the measured ones
  disagreement_alert_min: 60  # minimum time between alerts about disagreement; null: no alerts

rollout:  # new models earn a vote step by step (docs/training.md)
  candidates: []  # such as [{{model: mine, replaces: trend}}]; they start in shadow mode
  horizon_min: 60  # a BUY or SELL is measured after this time
  min_accuracy: 0.5  # a promotion needs the whole interval above this
  min_outcomes: 50  # needed in each stage
  share_pct: 20  # questions on which a candidate votes after its first promotion
  max_drawdown: 30  # outcomes below its best at which it loses its vote
  auto_promote: false  # true: promote without an operator, as a backtest must

outcomes:  # how predictions turned out (docs/voting.md)
  detailed: true  # measure excursions and regimes, and publish scorecards
  scorecard_days: 7  # period of a scorecard

strategy:
  mode: {mode}  # {mode_says}
  rule: {rule}  # or your own file (docs/strategies.md); none: the vote alone decides
  with: {{}}  # settings of your own rule
  limit_expiry_s: {limit_expiry_s}  # how long a limit entry of your own rule rests
  bias_ttl_min: {bias_ttl_min}  # how long a vote stays in force
  override_confidence: 0.8  # mode override: a vote this confident acts at once
  hold_exits: false  # true: a HOLD vote closes the position
  stop_atr: {stop_atr}  # stop-loss distance from the entry; a vote may set a closer one
  target_atr: {target_atr}  # take-profit distance from the entry; likewise

exits:  # managing open positions (docs/orders.md); null: off
  trail_atr: null  # the stop follows the price at this distance
  trail_pct: null  # the same in percent of the price
  trail_after_atr: null  # gain from which it follows; null: at once
  break_even_atr: null  # gain at which the stop moves to the entry price plus fees
  min_step_atr: 0.25  # smallest move of a stop
  max_hold_min: null  # close a position after this time
  take_profits: []  # close parts on the way: [{{at_atr: 2, close_pct: 50}}]
  add_every_atr: null  # add to a position each time it has gained this much
  add_pct: 50.0  # size of such an add, in percent of a full entry
  max_adds: 3  # per position
  follow_rule: false  # let your own rule tighten the stop and resize an open position
  min_resize_pct: 10.0  # smallest change of size that is traded, in percent of a full entry

risk:  # percentages are of equity
  order_pct: 20.0  # notional of a full-conviction trade; the most for any sizing
  order_quantity: null  # fixed quantity instead
  scale_by_conviction: true  # trade smaller at lower confidence
  confidence_threshold: 0.7  # below this confidence, the size is halved; 0: never
  sizing: fixed_fraction  # or volatility, risk_per_trade, kelly (docs/risk.md)
  target_volatility_pct: 5.0  # sizing volatility: yearly volatility of one entry
  risk_per_trade_pct: 0.5  # sizing risk_per_trade: loss at the stop
  kelly_fraction: 0.25  # sizing kelly: share of the size that maximizes growth
  min_kelly_trades: 30  # sizing kelly: until so many have closed, trades are small
  max_position_pct: 25.0  # per instrument
  max_exposure_pct: 50.0  # gross, over all instruments
  max_net_exposure_pct: null  # long less short; docs/risk.md explains every check
  groups: {{}}  # limits on instruments that move together
  max_quantity: {{}}  # largest position, by instrument
  min_cash_pct: null  # cash that stays free; 0: never borrow
  max_initial_margin_pct: null  # for perpetuals and futures
  max_maintenance_margin_pct: null  # likewise
  min_liquidation_distance_pct: null  # price move that the account must survive
  min_reward_to_risk: null  # distance to the target over distance to the stop
  collar_last_bps: null  # no entry further from the last price
  collar_mid_bps: null  # nor from the mid; needs quotes
  hours: {{}}  # when each venue takes entries (docs/risk.md); to use the example, remove the {{}}
  #   nyse:
  #     zone: America/New_York  # of the times below
  #     utc_offsets: {{}}  # for other zones: hours ahead of UTC, from each date on
  #     sessions: [09:30-16:00]  # 17:00-16:00 begins on the evening before
  #     days: [mon, tue, wed, thu, fri]  # on which a session ends
  #     holidays: [2024-12-25]  # none are built in
  #     early_closes: {{2024-12-24: "13:00"}}  # by date
  restricted: []  # instruments in which nothing is opened
  max_open_orders: null  # entries that are working at once
  max_order_notional: null  # in {currency}; null: no limit
  max_orders_per_day: 100  # null: no limit
  max_price_age_s: {max_price_age_s}  # no entry on an older price
  max_order_delay_s: 10  # an entry that would reach the venue later expires
  confirm_above_notional: null  # a person must confirm larger trades
  confirm_within_s: 300  # unconfirmed trades lapse after this
  manual_trades: false  # accept trades from operators and MCP clients
  log_checks: true  # log what each pre-trade check measured (docs/risk.md)
  may_rise_to: {{}}  # highest value per limit for commands; others can only be lowered
  may_fall_to: {{}}  # the same for lower bounds, which can otherwise only be raised
  code: null  # file with your own risk rules and breakers (docs/strategies.md)

breakers:  # never block exits or stops; null: off (docs/risk.md)
  max_drawdown_pct: 20.0  # from peak equity; an operator must resume
  max_daily_loss_pct: 2.0  # since midnight UTC; resets at the next midnight
  max_losing_streak: 8  # losing trades in a row
  flash_move_pct: {flash_move_pct}  # move within one bar; halts the instrument
  max_failed_votes: 20  # questions in a row without a usable answer
  cooldown_min: {cooldown_min}  # from the last breach to the reset
  max_rolling_loss_pct: 5.0  # from the highest equity of the last 24 hours; alerts
  max_move_pct: {max_move_pct}  # within the window; a person must then confirm entries
  move_window_min: 5  # minutes that this move is measured over
  max_spread_bps: null  # from bid to ask; needs quotes
  max_data_gap_s: null  # time without prices while the market is open
  max_slippage_bps: null  # a fill worse than its expected price
  max_rejected_orders_pct: 25.0  # of the latest orders
  max_failed_verdicts_pct: null  # of the latest verdicts
  max_disagreement_pct: null  # of the latest votes; alerts
  rate_window: 20  # how many orders, verdicts or votes are the latest
  actions: {{}}  # by breaker: stop, close, ask or alert, as in {{drawdown: close}}
  resets: {{}}  # by breaker: operator, day_end or cooldown
  check_fills: true  # check losses after each fill, not only at each price

rag:  # holds entries back if similar trades lost (docs/lessons.md); off until you set one of these
  # min_similar_trades: 3  # with fewer, the entry passes
  # min_weighted_win_rate: 0.5  # the entry is rejected below this; 0: only record
  # max_similar_trades: 10  # the nearest are used
  # min_similarity: 0.5  # 1 is the same situation
  # half_life_days: 30  # age at which a trade has half the weight
  # max_age_days: 120  # older trades do not count, so every refusal ends
  # max_trades: 100000  # closed trades to keep
  # show_to_models: false  # put similar trades into every question

lessons:  # rules against entries of a kind that has lost (docs/lessons.md)
  learn: false  # true: review closed trades and propose lessons
  every_hours: 24  # 24: at midnight UTC; null: only on `quorum nightly`
  trust: false  # true: lessons need no approval
  min_trades: 20  # matching trades needed to find a lesson, and again to test it
  window_trades: 2000  # latest trades to learn from
  max_p_value: 0.01  # of the test on later trades
  ttl_days: 90  # a lesson expires this long after it was proposed
  avoid: []  # your own, such as [[weekday=sun, side=short]]

execution:  # how entries are sent (docs/orders.md)
  style: market  # or limit, post_only, chase, twap; exits are always immediate
  steps: 5  # intervals that an entry may take; twap: its slices
  interval_s: null  # length of a step; null: one bar
  offset_bps: 1.0  # distance of a limit from the last price
  max_chase_bps: 20.0  # how far a limit may follow the market
  then: give_up  # cross: send the rest at the market once time or distance is used up
  route: false  # enter a symbol that is listed on several venues at the cheapest

venue:  # the simulated exchange
  maker_bps: 2.0  # fee of resting orders
  taker_bps: 5.0  # fee of orders that take liquidity
  slippage_bps: 1.0  # fill price worse than the last price
  latency_ms: {venue_ms}  # {venue_says}
  max_volume_pct: {max_volume_pct}  # share of a bar's volume that the book may fill; null: no limit
  stop_overrun_pct: 50.0  # where stops fill: 0 at the trigger, 100 at the bar's worst price
  fees: {{}}  # maker_bps and taker_bps of venues that charge others, by name

operators: {{}}  # who may command the book: name and public key (quorum control key)

accounts: {{}}  # real money, by venue (docs/venues.md); {{}}: paper
  # binance:
  #   kind: ccxt  # or ib, metatrader
  #   exchange: binance  # ccxt's id of the exchange
  #   profile: ""  # tells several accounts at one exchange apart
  #   max_order_notional: 100  # the executor's own limits; exits always pass
  #   max_position_notional: 100  # per instrument
  #   max_orders_per_day: 20  # entries per UTC day
  #   max_daily_loss: 10  # since midnight UTC
  #   other_holdings: {{}}  # quantity that is not the book's, by instrument
  #   contracts:  # for kind ib, by instrument: see docs/venues.md
  #     SPY@ib:
  #       type: stock  # or future, option, future_option, cfd
  #       symbol: SPY  # IB's symbol
  #       con_id: 0  # IB's number of the contract, if several match
"""
_FOR_ANY_BOOK = {
    "asked_says": "models that vote",
    "currency": "the book's currency",
    "mode_says": "how the models' vote and the rule combine",
    "venue_says": "delay of an order on its way to the venue, and of the fill on its way back",
}


def descriptions() -> dict[str, str]:
    """Return the template's comment on each setting, by its path, such as `risk.order_pct`."""
    found, section = {}, ""
    for indent, name, comment in re.findall(r"^(  (?:# )?)?(\w+):.*?(?:  # (.*))?$", BOOK, re.MULTILINE):
        section = section if indent else name
        found[f"{section}.{name}" if indent else name] = comment.format_map(_FOR_ANY_BOOK)
    return found
