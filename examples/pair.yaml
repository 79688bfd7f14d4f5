# yaml-language-server: $schema=../docs/book.schema.json
# Two instruments. The rule trades, and the vote may veto an entry. Run it: quorum replay examples/pair.yaml
name: pair
archive: archive                  # market data and texts, relative to this file
currency: USD
cash: 100000
instruments:                      # with what the archive does not define; `shortable: false` drops all shorts
  - {id: BTC/USD@synthetic, lot_size: 0.0001, tick_size: 0.01, shortable: true}
  - {id: ETH/USD@synthetic, lot_size: 0.0001, tick_size: 0.01, shortable: true}
features: {bar_s: 60, ema_fast: 60, ema_slow: 240}  # bar in seconds, averages in bars
text: {keys: [BTC, ETH]}          # use only texts about these
strategy:
  mode: advisory                  # the rule trades; the vote may veto an entry
  rule: ema_cross                 # a Python file, or a name from `quorum strategy list`
  stop_atr: 10.0                  # stop-loss, in average true ranges from the entry
  take_profit_atr: 20.0           # take-profit, in average true ranges from the entry
models:                           # voters that `analysts` may ask; the built-in ones work offline
  vader: {kind: vader}            # tone of the texts, by a lexicon for social media
  finance: {kind: finance}        # tone of the texts, by a model of financial headlines
  trend: {kind: trend}            # moving averages, RSI and returns
  # mine: {kind: openai, model_id: MODEL}   (or anthropic, bedrock, local, python)
analysts: {models: [vader, finance, trend]}  # who votes
consensus: {agree: 2, min_confidence: 0.2, disagreement_alert_min: 60}  # votes needed for a signal
risk:                             # size and limits, in percent of equity
  {order_pct: 20.0, max_position_pct: 25.0, max_exposure_pct: 50.0, max_orders_per_day: 100}
breakers:                         # the book has only these; none blocks an exit
  {max_drawdown_pct: 20.0, max_daily_loss_pct: 2.0, flash_move_pct: 2.0, max_losing_streak: 8,
   max_rejected_orders_pct: 25.0, max_failed_votes: 20, max_rolling_loss_pct: 5.0, max_move_pct: 10.0}
venue: {maker_bps: 2.0, taker_bps: 5.0, slippage_bps: 1.0, max_volume_pct: 10.0}  # simulated costs
# What Quorum chose. Real money needs your own choice: change a value above, or delete the next line.
origins: {assumed: [cash=100000, features.ema_fast=60, features.ema_slow=240, strategy.rule=ema_cross, risk.order_pct=20, risk.max_position_pct=25, risk.max_exposure_pct=50, risk.max_orders_per_day=100, breakers.max_drawdown_pct=20, breakers.max_daily_loss_pct=2, breakers.flash_move_pct=2, breakers.max_losing_streak=8, breakers.max_rejected_orders_pct=25, breakers.max_failed_votes=20, breakers.max_rolling_loss_pct=5, breakers.max_move_pct=10], from_data: [currency=USD, features.bar_s=60]}
