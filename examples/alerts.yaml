# Where alerts go (docs/monitoring.md). Secrets stay in the environment variables that this file names.
# See the routes: quorum ops alerts examples/alerts.yaml
# Try them:       quorum ops alerts examples/alerts.yaml --test
# Deliver alerts: quorum ops worker alerts examples/alerts.yaml

channels:
  team: {kind: apprise, url_env: QUORUM_ALERT_SLACK_URL}         # https://hooks.slack.com/services/...
  # pager: {kind: apprise, url_env: QUORUM_ALERT_PAGERDUTY_URL}  # pagerduty://INTEGRATION_KEY@API_KEY
  # phone: {kind: telegram, users: {ann: 123456789}}             # also takes commands: docs/live.md
  # aws: {kind: sns, topic: "arn:aws:sns:eu-west-1:123456789012:quorum-alerts"}
  # mine: {kind: webhook, url_env: QUORUM_ALERT_WEBHOOK_URL, secret_env: QUORUM_ALERT_WEBHOOK_SECRET}

routes:
  - to: [team]                                  # warnings wait until morning; critical alerts never wait
    quiet: {between: "22:00-07:00", zone: Europe/Berlin}
  - to: [team]                                  # a waiting trade would lapse by morning
    kinds: [confirmation]
  # - to: [phone]
  #   kinds: [fill, summary]
  # - to: [pager]
  #   min_severity: critical
  #   books: [btc]

# heartbeat_env: QUORUM_ALERT_HEARTBEAT_URL     # an outside monitor notices if this worker dies

# summary: {at: "16:30", zone: America/New_York}
