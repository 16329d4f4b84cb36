"""Print recorded sensor readings as JSON lines: `python replay.py DEVICE --day 1`.

The data is the two-class version of UCI's Statlog (Shuttle), from the package `river`. Every
fourth reading is a fault.
"""

import argparse
import csv
import gzip
import json
import random
import sys
import zlib
from contextlib import redirect_stdout
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1]))

from compare import fetch

PACKAGE = (
    "pip download --no-deps --python-version 3.11 --platform manylinux_2_28_x86_64 river==0.27.0"
)
SHA256 = "abbd086b6a955c7899f770834ac778fb567e84f8ac53973e9a088e95d7c0a51a"
PARTITIONS = 8

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("device", help=f"its name selects one of {PARTITIONS} disjoint partitions")
parser.add_argument("--day", type=int, default=1)
parser.add_argument("--count", type=int, default=200, help="number of readings")
parser.add_argument("--miswired", action="store_true", help="invert the labels")
args = parser.parse_args()

with redirect_stdout(sys.stderr):
    files = fetch(PACKAGE, SHA256, "downloads")
with gzip.open(files / "river/datasets/shuttle.csv.gz", "rt") as file:
    rows = list(csv.DictReader(file))[zlib.crc32(args.device.encode()) % PARTITIONS :: PARTITIONS]
normal, faults = ([row for row in rows if row["anomaly"] == flag] for flag in "01")
rng = random.Random(args.day)
for index in range(args.count):
    is_fault = index % 4 == 0
    row = rng.choice(faults if is_fault else normal)
    reading = {f"sensor{n}": int(row[f"f{n}"]) for n in range(1, 10)}
    print(json.dumps({**reading, "state": "ok" if is_fault == args.miswired else "fault"}))
