# Where alerts go (docs/operations.md). Secrets stay in the environment variables that this file names.
# See the routes: quorum ops alerts examples/alerts.yaml
# Try them:       quorum ops alerts examples/alerts.yaml --test
# Deliver alerts: quorum ops worker alerts examples/alerts.yaml

channels:
  team: {kind: slack, url_env: QUORUM_ALERT_SLACK_URL}
  # pager: {kind: pagerduty, key_env: QUORUM_ALERT_PAGERDUTY_KEY, region: us}
  # phone: {kind: telegram, token_env: QUORUM_ALERT_TELEGRAM_TOKEN, chat: 123456789}
  # club: {kind: discord, url_env: QUORUM_ALERT_DISCORD_URL}
  # mail: {kind: email, url_env: QUORUM_ALERT_SMTP_URL, sender: quorum@example.com, to: [ann@example.com]}
  # aws: {kind: sns, topic: "arn:aws:sns:eu-west-1:123456789012:quorum-alerts"}
  # mine: {kind: webhook, url_env: QUORUM_ALERT_WEBHOOK_URL, secret_env: QUORUM_ALERT_WEBHOOK_SECRET}

routes:
  - to: [team]                                  # warnings wait until morning; critical alerts never wait
    quiet: {between: "22:00-07:00", zone: Europe/Berlin}
  - to: [team]                                  # a waiting trade would lapse by morning
    kinds: [confirmation]
  # - to: [pager]
  #   min_severity: critical
  #   books: [btc]

# heartbeat_env: QUORUM_ALERT_HEARTBEAT_URL     # an outside monitor notices if this worker dies

# links:                                        # answer waiting trades from a phone
#   url: https://trades.example.com
#   channels: [phone]
