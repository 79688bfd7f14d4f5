# One worker of every kind, for `make infra`.
image: example.com/quorum@sha256:0000000000000000000000000000000000000000000000000000000000000000
kafka: {bootstrap: "kafka-1.example.com:9096", caSecret: kafka-ca}
lake: s3://example/lake
files:
  alerts.yaml: "routes: []"
  feeds.yaml: "feeds: {}"
  real.yaml: "name: real"
  rule.py: "# a rule"
roles:
  desk: {replicas: 2}
  gateway: {envSecret: model-keys}
  archiver:
    env: {AWS_REGION: eu-west-1}
    serviceAccount: {eks.amazonaws.com/role-arn: "arn:aws:iam::123456789012:role/archiver"}
  alerts: {replicas: 2, envSecret: alert-keys}
  bars: {replicas: 1}
  sentiment: {replicas: 1}
feeds:
  binance: {user: prices}
  posts: {user: texts, envSecret: x-token}
realAccounts:
  - {book: real, venue: binance, envSecret: binance-keys, keyCannotWithdraw: true}
metricsFrom:
  - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
