# UNVERIFIED ESTIMATES. These are on-demand list prices for us-east-1 in USD, written from memory and never compared with
# AWS's price list or with a bill. Correct them for your region; `python -m deploy.costs` prints the table.
prices:
  broker_hour: {kafka.t3.small: 0.0456, kafka.m7g.large: 0.204, kafka.m7g.xlarge: 0.408}
  broker_gb_month: 0.10
  vcpu_hour: 0.04048
  memory_gb_hour: 0.004445
  nat_hour: 0.045
  nat_gb: 0.045
  address_hour: 0.005
  cross_zone_gb: 0.02
  s3_gb_month: 0.023
  s3_write: 0.000005
  trail_event: 0.000001
  secret_month: 0.40
  key_month: 1.00
  alarm_month: 0.10
  log_gb: 0.50

# Guesses of a month's use, by the sizes of sizes.json. Every running book writes a journal entry per second, so the
# archiver writes several objects a minute for each partition that has a book.
use:
  small: {feeds: 1, accounts: 1, nat_gb: 100, cross_zone_gb: 200, lake_gb: 50, lake_writes: 2_000_000, log_gb: 5}
  medium: {feeds: 3, accounts: 3, nat_gb: 500, cross_zone_gb: 1_000, lake_gb: 500, lake_writes: 8_000_000, log_gb: 20}
  large: {feeds: 8, accounts: 10, nat_gb: 2_000, cross_zone_gb: 5_000, lake_gb: 5_000, lake_writes: 15_000_000, log_gb: 80}
