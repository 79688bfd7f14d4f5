# The news of live-vote.yaml. It needs no key. feeds.yaml shows the other kinds of feeds.
feeds:
  articles:
    kind: rss
    url: https://www.coindesk.com/arc/outboundfeeds/rss/
    source: coindesk
    keys: {BTC: [bitcoin, btc]}
