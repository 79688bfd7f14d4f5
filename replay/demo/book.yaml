# The book of `quorum demo`. The company, its prices and its news are invented.
name: demo
archive: archive
currency: USD
cash: 100000
replay: {from: 2025-03-10, cassette: cassette}  # earlier bars only warm up the averages
instruments:
  - {id: QLMR/USD@demo, name: Quillmere, calendar: XNYS, lot_size: 1, shortable: false}
features: {bar_s: 86400, ema_fast: 3, ema_slow: 8}
text: {window_min: 60}

models:                           # `analyst` and `sceptic` are one small language model in two roles
  analyst: &small_model
    kind: openai
    model_id: SmolLM2-1.7B-Instruct
    endpoint: http://127.0.0.1:8080/v1  # only for recording the answers again
    cutoff: 2024-12-31            # it was published in 2024
    temperature: 0
    max_concurrent: 1
    usd_per_million_prompt_tokens: 0
    usd_per_million_reply_tokens: 0
    role: You are an equity analyst. Ask what the news means for sales and profit.
  sceptic:
    <<: *small_model
    role: You are a sceptical risk manager. Look for what could go wrong.
  finance: {kind: finance}        # no language model: a list of good and bad words
analysts: {models: [analyst, sceptic, finance], prompt: prompt.md, every_min: 1440, on_news: false, deadline_s: 600}
consensus: {agree: 2}

strategy: {rule: none, bias_ttl_min: 1440, stop_atr: 3}  # the vote alone decides
risk:
  order_pct: 100                  # a BUY asks for all the equity,
  scale_by_conviction: false      # however confident the voters are,
  confidence_threshold: 0
  max_position_pct: 60            # and this limit allows 60 % of it
breakers: {flash_move_pct: 10, cooldown_min: 4320}  # no entry for three days after a move of 10 %
venue: {taker_bps: 5, slippage_bps: 1}
