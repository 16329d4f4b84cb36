"""Watch streams for drift with Spark: `python drift.py --servers HOST:PORT TOPIC …`.

Each record is a JSON object of readings: sensor data on `sensor-data-node-1`, or device telemetry
from `roost kafka copy 'proplets/+/telemetry' --topic telemetry`. Spark aggregates each reading in
time windows. A window whose mean deviates from the baseline is reported on the topic `drift`.
"""

import argparse
import json
from functools import reduce
from pathlib import Path

from fog import prepare_checkpoint, read, start_spark
from pyspark.sql import DataFrame
from pyspark.sql.functions import avg, col, count, explode, expr, from_json, stddev, window
from roost.streaming.kafka import Kafka

BASELINE_WINDOWS = 5
"""The number of initial windows that form the baseline."""
THRESHOLD = 3.0
"""The drift threshold, in standard deviations from the baseline mean."""


def windows(records, length):
    """Return count, mean and standard deviation of each reading in each window of time.

    Args:
        records: A DataFrame with Kafka's columns.
        length: The window length, such as `1 minute`.
    """
    fields = explode(from_json(col("value").cast("string"), "map<string, string>"))
    return (
        records.select(
            "timestamp", expr("coalesce(cast(key as string), topic)").alias("source"), fields
        )
        .select("timestamp", "source", "key", expr("try_cast(value as double)").alias("value"))
        .where("value is not null and key not in ('id', 'at', 'v')")
        .withWatermark("timestamp", length)
        .groupBy(window("timestamp", length).alias("time"), "source", "key")
        .agg(count("value").alias("n"), avg("value").alias("mean"), stddev("value").alias("spread"))
    )


class Drift:
    """A drift detector that stores each reading's baseline windows in a file."""

    def __init__(self, file):
        self.file = file
        self.first = json.loads(file.read_text()) if file.exists() else {}

    def detect(self, rows):
        """Yield a report for each reading that has drifted in these windows."""
        for row in sorted(rows, key=lambda entry: entry["time"]["end"]):
            name = f"{row['source']} {row['key']}"
            baseline = self.first.setdefault(name, [])
            if len(baseline) < BASELINE_WINDOWS:
                baseline.append([row["mean"], row["spread"] or 0.0])
                continue
            mean = sum(entry[0] for entry in baseline) / len(baseline)
            spread = max(
                sum(entry[1] for entry in baseline) / len(baseline), 1e-3 * abs(mean), 1e-9
            )
            if abs(row["mean"] - mean) > THRESHOLD * spread:
                until = row["time"]["end"].isoformat()
                yield {"source": row["source"], "reading": row["key"], "until": until,
                       "mean": row["mean"], "usual": mean, "n": row["n"]}  # fmt: skip
        self.file.write_text(json.dumps(self.first))


def main():
    """Run until terminated."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--servers", required=True)
    parser.add_argument("--folder", type=Path, default=Path("drift"), help="checkpoint folder")
    parser.add_argument("--window", default="1 minute")
    parser.add_argument("topics", nargs="+")
    args = parser.parse_args()
    args.folder.mkdir(parents=True, exist_ok=True)
    drift, log = Drift(args.folder / "usual.json"), Kafka(args.servers, "drift")
    log.ensure_topic("drift")

    def report(frame, _batch):
        for finding in drift.detect(frame.collect()):
            print(json.dumps(finding), flush=True)
            log.send("drift", [(finding["source"], json.dumps(finding).encode())])

    spark = start_spark()
    topics = [read(spark, args.servers, topic) for topic in args.topics]
    stream = (
        windows(reduce(DataFrame.union, topics), args.window)
        .writeStream.outputMode("append")
        .foreachBatch(report)
        .trigger(processingTime="2 seconds")
    )
    checkpoint = prepare_checkpoint(args.folder)
    stream.option("checkpointLocation", str(checkpoint)).start().awaitTermination()


if __name__ == "__main__":
    main()
