# docs/kafka.md explains how to install and upgrade.

# REPOSITORY@sha256:DIGEST. With a tag, a restart could upgrade one role and not the others.
image: ""
imagePullSecrets: []

kafka:
  bootstrap: ""
  # plaintext, ssl, sasl_plaintext or sasl_ssl. Each role logs in with the Secret RELEASE-kafka-ROLE, which has the keys
  # username and password for SASL, or tls.crt and tls.key for ssl.
  security: sasl_ssl
  # With OAUTHBEARER, username and password are the client's id and secret. AWS_MSK_IAM needs no Secret, but an IAM role
  # for each service account.
  saslMechanism: SCRAM-SHA-512
  # docs/kafka.md explains these. Empty or 0: the default.
  oauthUrl: ""
  oauthScope: ""
  oauthExtensions: ""
  awsRegion: ""
  replicas: 0
  retentionDays: ""
  maxMessageBytes: 0
  # Secret whose ca.crt signed the brokers' certificates. Empty: the system's CAs.
  caSecret: ""
  namespace: ""

# Where the archiver writes, as s3://BUCKET/PREFIX.
lake: ""

# Books, their Python files, feeds.yaml and alerts.yaml, by name: --set-file 'files.btc\.yaml=btc.yaml'.
# Pods see them in /books, and trust every .py file.
files: {}

# False stops all workers and keeps their volumes, as the first step of an upgrade.
running: true

# Books are spread over eight partitions, so more than eight replicas are idle. Each role, feed and account also takes:
#   envSecret       a Secret whose keys become environment variables, such as a model provider's key for the gateway
#   env             other environment variables
#   serviceAccount  annotations of its service account, such as the archiver's IAM role
#   resources       instead of the default below
roles:
  sequencer: {replicas: 1}
  desk: {replicas: 1}
  strategy: {replicas: 1} # several need the same QUORUM_STATE_KEY in their envSecret
  gateway: {replicas: 1}
  executor: {replicas: 1} # trades on paper
  archiver: {replicas: 1}
  alerts: {replicas: 0} # needs alerts.yaml in `files`
  bars: {replicas: 0}
  sentiment: {replicas: 0}

# Annotations of the service account of the pod that runs commands, such as its IAM role for AWS_MSK_IAM.
operatorServiceAccount: {}

# Feeds of feeds.yaml, each with its Kafka user: `binance: {user: prices}`, `posts: {user: texts, envSecret: x-token}`.
feeds: {}

# Accounts that trade REAL MONEY: `- {book: real, venue: binance, envSecret: binance-keys}`. The book's file is
# BOOK.yaml. Add `keyCannotWithdraw: true` once you have checked that, at a venue that does not say.
# Their executors refuse to begin with `security: plaintext`, because anyone could then write their orders.
# Interactive Brokers and MetaTrader also need a QUORUM_VENUE_*_SECRET of your own making (docs/venues.md).
realAccounts: []

# A worker has one process here, and uses one core at most. For more, add replicas.
resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 2Gi}

# Class of the small volumes that keep the digests of trusted code. Empty: the cluster's default.
storageClass: ""

# Who may read /metrics, which shows positions and equity, as NetworkPolicy peers. Empty: nobody.
metricsFrom: []
