"""A fog node: Spark cleans its sensor stream, which trains an anomaly detector.

The cloud's tasks arrive on `global-model`. The node trains each task's model on recent readings,
and publishes the weights on `model-weights`.
"""

import argparse
import json
import os
import sys
import threading
import time
import traceback
from pathlib import Path

import detector
import pyspark
from java_runtime import QUICK_START, download
from node import SAMPLES_PER_UPDATE, Node
from pyspark.sql import SparkSession
from pyspark.sql.functions import col, from_json, timestamp_seconds
from roost.streaming.kafka import Kafka

READING = "id long, at double, temperature double, vibration double"
CHECKPOINTS = (
    "org.apache.spark.sql.execution.streaming.checkpointing.FileSystemBasedCheckpointFileManager"
)
"""Spark's default checkpoint manager spawns about 20 processes per batch to resolve symlinks."""


def download_connector():
    """Return the class path of Spark's Kafka connector, without the libraries that PySpark has."""
    return download(
        f"org.apache.spark:spark-sql-kafka-0-10_2.13:{pyspark.__version__}",
        exclude=("org.apache.hadoop", "org.scala-lang", "org.slf4j", "org.xerial.snappy"),
    )


def start_spark():
    """Return a single-core Spark session bound to loopback."""
    os.environ["PYSPARK_PYTHON"] = sys.executable  # `python3` on PATH may be another version.
    spark = (
        SparkSession.builder.master("local[1]")
        .config("spark.driver.extraJavaOptions", " ".join(QUICK_START))
        .config("spark.driver.extraClassPath", download_connector())
        .config("spark.sql.shuffle.partitions", 1)
        .config("spark.sql.streaming.checkpointFileManagerClass", CHECKPOINTS)
        .config("spark.driver.host", "127.0.0.1")
        .config("spark.driver.bindAddress", "127.0.0.1")
        .config("spark.ui.enabled", "false")
        .config("spark.ui.showConsoleProgress", "false")
        .config("spark.python.authenticate.socketTimeout", "10min")  # on a busy machine
        .getOrCreate()
    )
    spark.sparkContext.setLogLevel("ERROR")
    return spark


def read(spark, servers, topic):
    """Return a streaming DataFrame of a topic's records, creating the topic if necessary."""
    Kafka(servers, "spark").ensure_topic(topic)
    return (
        spark.readStream.format("kafka")
        .option("kafka.bootstrap.servers", servers)
        .option("subscribe", topic)
        .option("startingOffsets", "earliest")
        .option("maxOffsetsPerTrigger", 50_000)
        .option("failOnDataLoss", "false")  # Readings may expire while a node is offline.
        .load()
    )


def prepare_checkpoint(folder):
    """Return Spark's checkpoint folder, after moving away one that the connector did not write."""
    checkpoint = folder / "checkpoints"
    if any(checkpoint.glob("offsets/[0-9]*")) and not (checkpoint / "sources/0/0").exists():
        checkpoint.rename(folder / "checkpoints.old")
        print(f"{checkpoint} is from an earlier release; rereading the stream", file=sys.stderr)
    return checkpoint


def clean(records):
    """Parse the records, and drop incomplete and duplicate readings."""
    readings = records.select(from_json(col("value").cast("string"), READING).alias("r")).select(
        "r.*", timestamp_seconds("r.at").alias("time")
    )
    complete = readings.where("temperature is not null and vibration is not null")
    return complete.withWatermark("time", "30 seconds").dropDuplicatesWithinWatermark(["id"])


def main():
    """Run until terminated."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--servers", required=True)
    parser.add_argument("--node", required=True, help="1 or 2")
    parser.add_argument("--folder", required=True, type=Path, help="checkpoint folder")
    parser.add_argument("--source", help=argparse.SUPPRESS)  # Earlier releases had two sources.
    args = parser.parse_args()
    args.folder.mkdir(parents=True, exist_ok=True)
    node, name = Node(args.folder), f"fog-{args.node}"
    checkpoint = prepare_checkpoint(args.folder)
    if not checkpoint.exists():
        node.batch = -1  # Spark numbers its batches from 0 again.

    def learn(frame, batch):
        node.learn([(row.temperature, row.vibration) for row in frame.collect()], batch)

    topic = f"sensor-data-node-{args.node}"
    readings = clean(read(start_spark(), args.servers, topic))
    stream = readings.writeStream.foreachBatch(learn).trigger(processingTime="2 seconds")
    stream = stream.option("checkpointLocation", str(checkpoint))
    run_in_background(stream.start().awaitTermination)
    print(f"{name} is training", flush=True)

    log = Kafka(args.servers, name)
    for record in log.follow("global-model", 1.0):
        if record is None:
            continue
        task = json.loads(record.value)
        if record.key.decode() == name and task["until"] > time.time():  # skip expired tasks
            base = task["in"].get("model", {}).get("json")
            log.send(
                "model-weights", [(name, json.dumps(respond(task, node, name, base)).encode())]
            )
        log.commit(record)


def run_in_background(work):
    """Run `work` in a thread, and exit the process if it ever returns or raises."""

    def do():
        try:
            work()
        except Exception:  # noqa: BLE001 - any failure is fatal
            traceback.print_exc()
        os._exit(1)

    threading.Thread(target=do, daemon=True).start()


def respond(task, node, name, base):
    """Return the response to a task: an update, or the initial model."""
    answer = {"node": name, "task_id": task["task_id"], "batch": node.batch}
    if base is None:
        return {**answer, "out": {"model": {"json": detector.initial_model()}}}
    model, metrics = node.answer(base)
    update = {
        "round_id": task["env"]["ROUND_ID"],
        "base_model_uri": task["env"]["MODEL_URI"],
        "num_samples": SAMPLES_PER_UPDATE,
        "metrics": metrics,
        "update": model,
    }
    return {**answer, "batch": node.batch, "out": {"update": {"json": update}}}


if __name__ == "__main__":
    main()
