channels:
  team: {kind: slack, url_env: QUORUM_ALERT_SLACK_URL}
routes:
  - to: [team]
