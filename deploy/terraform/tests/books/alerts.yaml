channels:
  team: {kind: apprise, url_env: QUORUM_ALERT_SLACK_URL}
routes:
  - to: [team]
