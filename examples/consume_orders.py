"""Prints the orders of a run as an executor would place them: python3 examples/consume_orders.py runs/btc.

An order is plain JSON, so this needs nothing from Quorum. On Kafka, the topic `orders` carries the same bytes. An
executor skips ids that it has already seen, uses the id as the client order id, and publishes the results to `fills`.
"""

import json
import sys
from pathlib import Path


def main(run: Path) -> None:
    """Print one line per order."""
    seen: set[str] = set()
    with (run / "log" / "orders.jsonl").open("rb") as log:
        for event in map(json.loads, log):
            if event["id"] in seen:
                continue
            seen.add(event["id"])
            if event["type"] == "OrderRequested":
                order = f"{event['side']} {event['quantity']} {event['instrument']} {event['order_type']}"
                level = f" at {event['trigger_price']}" if event.get("trigger_price") else ""
                print(f"place  {event['id'][:8]} {order}{level}")
            elif event["type"] == "CancelRequested":
                print(f"cancel {event['order'][:8]} because {event['reason']}")


if __name__ == "__main__":
    try:
        main(Path(sys.argv[1]))
    except (IndexError, OSError, ValueError) as error:
        sys.exit(f"consume_orders.py RUN: {error}")
