# Two hosted models read the news and trade Kraken's prices on paper, for at most a dollar a day. See docs/kafka.md#docker-compose.
name: live-vote
currency: USD
instruments: [{id: BTC/USD@kraken, tick_size: 0.1, shortable: false}]
text: {keys: [BTC]}

models:
  claude: {kind: anthropic, model_id: claude-haiku-4-5}
  gpt: {kind: openai, model_id: gpt-5.4-mini}
analysts: {models: [claude, gpt], every_min: 60}
consensus: {agree: 2}
budget: {per_day_usd: 1}

strategy: {rule: none, bias_ttl_min: 60}
risk: {order_pct: 20, max_position_pct: 25}
