# One worker of every kind. `terraform test` reads this file; copy it to start your own.

region       = "eu-west-1"
zones        = ["eu-west-1a", "eu-west-1b", "eu-west-1c"]
image        = "123456789012.dkr.ecr.eu-west-1.amazonaws.com/quorum@sha256:0000000000000000000000000000000000000000000000000000000000000000"
email        = "ops@example.com"
books_folder = "tests/books"

model_secrets  = ["ANTHROPIC_API_KEY"]
alert_secrets  = ["QUORUM_ALERT_SLACK_URL"]
processors     = ["bars", "sentiment"]
operator_cidrs = ["10.8.0.0/24"]

feeds = {
  binance = { user = "prices" }
  posts   = { user = "texts", secrets = ["X_BEARER_TOKEN"] }
}

real_accounts = [
  { book = "real", venue = "binance", secrets = ["QUORUM_VENUE_BINANCE_KEY", "QUORUM_VENUE_BINANCE_SECRET"] },
]
