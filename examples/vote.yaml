# Two hosted models vote every six hours, and must agree. They need ANTHROPIC_API_KEY and OPENAI_API_KEY.
# Ask them once: quorum models record examples/vote.yaml --cassette runs/answers

name: vote
archive: archive
instruments: [{id: BTC/USD@synthetic, tick_size: 0.01, shortable: false}]
text: {keys: [BTC]}

models:
  claude: {kind: anthropic, model_id: claude-haiku-4-5}
  gpt: {kind: openai, model_id: gpt-5.4-mini}
analysts: {models: [claude, gpt], every_min: 360, on_news: false}
consensus: {agree: 2}
budget: {per_day_usd: 1}

strategy: {rule: none, bias_ttl_min: 360}       # the vote alone decides
risk: {order_pct: 20, max_position_pct: 25}     # whatever the models say
