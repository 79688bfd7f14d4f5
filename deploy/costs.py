"""Print the estimated monthly cost of deploy/terraform by size, as a Markdown table: `python -m deploy.costs`."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import orjson
import yaml

MODULE = Path(__file__).parent / "terraform"
HOURS = 730
BROKERS = KEYS = 3
LOGINS = 11
"""Five roles, archiver, alerts, prices, venue, operator and admin. Each has three secrets."""


def monthly_usd(size: Mapping[str, Any], use: Mapping[str, int], price: Mapping[str, Any]) -> dict[str, float]:
    """Return the cost of each item."""
    tasks = 5 * size["workers_per_role"] + 2 + use["feeds"] + use["accounts"]
    task_hour = (size["cpu"] * price["vcpu_hour"] + size["memory"] * price["memory_gb_hour"]) / 1024
    return {
        "MSK brokers": BROKERS * HOURS * price["broker_hour"][size["broker"]],
        "MSK disks": BROKERS * size["broker_gb"] * price["broker_gb_month"],
        "Fargate": tasks * HOURS * task_hour,
        "NAT gateways": size["nat_gateways"] * HOURS * (price["nat_hour"] + price["address_hour"]),
        "traffic": use["nat_gb"] * price["nat_gb"] + use["cross_zone_gb"] * price["cross_zone_gb"],
        "S3": use["lake_gb"] * price["s3_gb_month"] + use["lake_writes"] * price["s3_write"],
        "secrets and keys": (3 * LOGINS + 2 * use["accounts"]) * price["secret_month"] + KEYS * price["key_month"],
        "logs, trail and alarms": use["log_gb"] * price["log_gb"]
        + use["lake_writes"] * price["trail_event"]
        + (tasks + BROKERS + 1) * price["alarm_month"],
    }


def table() -> str:
    """Return the table, with one column per size."""
    sizes = orjson.loads((MODULE / "sizes.json").read_bytes())
    data = yaml.safe_load((MODULE / "prices.yaml").read_bytes())
    costs = [monthly_usd(size, data["use"][name], data["prices"]) for name, size in sizes.items()]
    rows = [
        ["USD a month, unverified estimate", *sizes],
        ["---", *("--:" for _ in sizes)],
        *([item, *(f"{cost[item]:,.0f}" for cost in costs)] for item in costs[0]),
        ["**total**", *(f"**{sum(cost.values()):,.0f}**" for cost in costs)],
    ]
    return "".join(f"| {' | '.join(row)} |\n" for row in rows)


if __name__ == "__main__":
    print(table(), end="")
