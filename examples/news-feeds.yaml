# The news of live-vote.yaml. feeds.yaml shows the other kinds, such as RSS, which needs no key.
feeds:
  articles:
    kind: newsapi # the key is in NEWSAPI_KEY
    keys: {BTC: [bitcoin, btc]}
    language: en
