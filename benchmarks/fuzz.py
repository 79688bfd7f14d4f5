"""Write hostile records to every topic while all roles run: `python -m benchmarks.fuzz --records 100000 --seed 1`.

Starts its own broker. The records come in waves. After each wave `quorum status` must work, and two books that no
record names must trade: one on paper and one at the test venue. Halfway, all roles are restarted, so that they also
recover from topics full of such records. At the end the operator's other commands must work, and the paper book must
pass an audit. Exits with status 1 if a role has ended, crashed or restarted, or a command has failed.
"""

import argparse
import shutil
import sys
import time
from contextlib import closing
from pathlib import Path
from tempfile import mkdtemp

from deploy.kafka.broker import Broker
from quorum.schemas.topics import TOPICS
from quorum.streams.transports.kafka.admin import create_topics
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.integration.fuzzing import Fuzzing

ANY_TIMESTAMP = {"log.message.timestamp.after.max.ms": str(2**63 - 1), "broker.session.timeout.ms": "300000"}
"""Settings of a broker that stores timestamps in the far future, as Kafka did before 4.0."""


def main() -> int:
    """Run the fuzzer and return the exit status."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--records", type=int, default=100_000, help="number of hostile records to store")
    parser.add_argument("--seed", type=int, default=1)
    arguments = parser.parse_args()
    folder = Path(mkdtemp(prefix="quorum-fuzz-"))
    began = time.monotonic()
    print(f"logs in {folder}", flush=True)
    with Broker(folder / "kafka", settings=ANY_TIMESTAMP) as broker:
        kafka = Kafka(bootstrap=broker.bootstrap)
        create_topics(kafka)
        with closing(Fuzzing(kafka, folder, arguments.seed)) as fuzzing:
            result = fuzzing.run(arguments.records)
    shutil.rmtree(folder / "kafka")
    for line in (*result.faults, *result.restarts):
        print(line)
    print(f"{result.stored.total():,} records stored on {len(result.stored)} of {len(TOPICS)} topics")
    print(f"{result.refused:,} more refused by the broker")
    print(f"trades of untouched books: {dict(result.trades)}")
    print(f"{result.commands} commands run; {time.monotonic() - began:.0f} s in all")
    print(f"{len(result.faults)} crashes and failed commands, {len(result.restarts)} restarts")
    return int(bool(result.faults or result.restarts))


if __name__ == "__main__":
    sys.exit(main())
