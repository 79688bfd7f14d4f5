"""`make demo-kafka`: the whole system on a real Kafka broker and a local S3 server, from a tick to the audit."""

import json
import os
import shutil
import sys
import textwrap
from contextlib import closing
from decimal import Decimal
from pathlib import Path
from tempfile import TemporaryDirectory

import boto3
from botocore.exceptions import BotoCoreError
from confluent_kafka import KafkaException

from deploy.kafka.broker import Broker, free_port, interrupt_on_signals
from deploy.kafka.demo.market import INPUTS, OUTPUTS, Event, Market
from deploy.kafka.demo.programs import OUT, background, isolate, output_of, run, say, waiting_for
from quorum.schemas.errors import QuorumError

BOOK = "deploy/kafka/demo/book.yaml"
HEADLINE = "Quillmere wins a record order, and profit surges"
BUCKET = "demo"
LAKE = f"s3://{BUCKET}/lake"


def demo(scratch: Path) -> None:
    """Start the servers, and tell the story. Each program stops at the end of its block, also after an error."""
    say("The whole system on Kafka and S3")
    say("Quillmere makes batteries for ferries. It is invented, and so are its prices and its news.")
    s3_port = free_port()
    broker = Broker(scratch / "kafka")
    isolate(scratch, s3_port)

    with background("s3", f"moto_server --host 127.0.0.1 --port {s3_port}"):
        say(f"  Starting a Kafka broker at {broker.bootstrap}. The first time, Maven downloads it.")
        with broker:
            os.environ["QUORUM_KAFKA_BOOTSTRAP"] = broker.bootstrap
            boto3.client("s3").create_bucket(Bucket=BUCKET)
            with background("archiver", f"quorum ops worker archiver --lake {LAKE} --every 3"):
                with background("quorum", f"quorum live {BOOK} --executor none --yes"):
                    trade(broker.bootstrap)

                say("\n4. The topics are archived to S3, and a backtest replays them from there at full speed")
                wait_for_the_lake()
            replay()

        say("\n5. With the broker stopped, an audit rebuilds the book from S3 alone")
        del os.environ["QUORUM_KAFKA_BOOTSTRAP"]
        say(textwrap.indent(run(f"quorum audit {LAKE}"), "  "))

    say(f"Everything has stopped. The logs and the backtest's report are in {OUT}.")
    say("docs/tutorials/kafka.md takes the same steps with programs of your own.")


def trade(bootstrap: str) -> None:
    """Tell steps 1 to 3 from the events on the topics."""
    with closing(Market(bootstrap)) as market:
        market.trade_until("BookChanged")
        with background("executor", "python examples/execute_orders.py ferries"):
            say("\n1. A plain Kafka producer sends ticks, tweets and news")
            say(f"  The stock trades at {market.price:.0f} USD, and passengers tweet their praise of a new ferry.")
            market.report("Tideline Wire", HEADLINE)
            say(f'  Tideline Wire: "{HEADLINE}"')

            say("\n2. The Faust agents count the votes, and apply limits and breakers")
            say("  `vader` and `finance` read the texts. `trend` reads prices, and abstains for its first 50 bars.")
            approval = market.trade_until("TradeApproved")
            show_vote(market, approval)
            cut = approval["clamps"][-1]
            wanted, allowed = Decimal(cut["before"]), Decimal(cut["after"])
            say(f"  The limit `{cut['limit']}` cuts the order from {wanted:,.0f} to {allowed:,.0f} USD.")
            purchase = market.trade_until("OrderFilled", side="buy")

            market.price *= 0.88
            trip = market.trade_until("BreakerTripped")
            say(f"  A ferry catches fire, and the price falls {trip['value']:.0f} %. That trips `{trip['rule']}`.")
            sale = market.trade_until("OrderFilled", side="sell")
            say("  The stop-loss sells. The tweets are still full of praise, and the voters are asked again.")
            show_vote(market, market.trade_until("TradeRejected", reason="breaker"))
            say("  The breaker refuses to buy.")

            say("\n3. The example executor has consumed `orders`, and reported its fills")
            for fill in (purchase, sale):
                order = market.trade_until("OrderRequested", id=fill["order"])
                position = market.trade_until("PositionChanged", order=fill["order"])
                traded = f"{fill['side']} {fill['quantity']} at {Decimal(fill['price']):.2f}"
                say(f"  {order['role']}: {traded}, and the book holds {position['quantity']}")


def show_vote(market: Market, decision: Event) -> None:
    """Show the vote behind an approved or a rejected trade."""
    proposal = market.trade_until("TradeProposed", id=decision["proposal"])
    result = market.trade_until("ConsensusReached", id=proposal["consensus"])
    for vote in result["votes"]:
        answer = f"({vote['failure']})" if vote.get("failure") else vote["action"]
        say(f"    {vote['model']:8} {answer}")
    say(f"  {result['agree']} of {result['of']} say {result['action']}.")


def wait_for_the_lake() -> None:
    """Wait until the archiver has copied all records."""
    for _ in waiting_for("the archiver", pause_s=1):
        status = output_of(f"quorum ops lake status {LAKE}")
        # The status speaks only of the topics that the archiver has begun.
        if "Kafka has nothing newer" in status and {"journal", *INPUTS, *OUTPUTS} <= set(status.split()):
            return


def replay() -> None:
    """Backtest the book on the archived ticks and texts."""
    summary = json.loads(run(f"quorum replay {BOOK} --archive {LAKE} --out {OUT}/replay --json"))
    live_s = summary["days"] * 86_400
    metrics = summary["metrics"]
    say(f"  It replays the {live_s:.0f} s of the session in {summary['timing']['replayed_s']:.2f} s.")
    say(f"  With simulated costs, its {metrics['fills']} fills return {metrics['total_return_pct']:+.1f} %.")


if __name__ == "__main__":
    interrupt_on_signals()
    shutil.rmtree(OUT, ignore_errors=True)
    OUT.mkdir(parents=True)
    try:
        with TemporaryDirectory(prefix="quorum-demo-") as folder:
            demo(Path(folder))
    except KeyboardInterrupt:
        sys.exit(130)
    except (BotoCoreError, KafkaException, OSError, QuorumError) as error:
        sys.exit(f"demo-kafka: {error}; the logs are in {OUT}")
