"""Simulated sensors whose readings reach Kafka late, out of order, duplicated or incomplete."""

import json
import random
import sys
import time
from itertools import count

from confluent_kafka import Producer
from detector import readings
from roost.streaming.kafka import Kafka

RANGES = {"1": (0.0, 0.6), "2": (0.4, 1.0)}
"""The machines of one hall are colder than those of the other."""
BUFFERED = 500
"""The number of buffered readings, which are sent in random order."""


def main(servers):
    """Send readings until terminated."""
    for node in RANGES:
        Kafka(servers, "sensors").ensure_topic(f"sensor-data-node-{node}")
    producer = Producer({"bootstrap.servers": servers, "linger.ms": 100})
    rng = random.Random(7)
    streams = {node: readings(f"hall {node}", *between) for node, between in RANGES.items()}
    late = []
    for number in count(1):
        node = "12"[number % 2]
        temperature, vibration, _ = next(streams[node])
        reading = {
            "id": number,
            "at": time.time(),
            "temperature": None if rng.random() < 0.02 else temperature,
            "vibration": vibration,
        }
        record = f"sensor-data-node-{node}", json.dumps(reading)
        late += [record] * (2 if rng.random() < 0.03 else 1)
        while len(late) > BUFFERED:
            producer.produce(*late.pop(rng.randrange(len(late))))
        if number % 50 == 0:
            producer.poll(0)
            time.sleep(0.1)


if __name__ == "__main__":
    main(sys.argv[1])
