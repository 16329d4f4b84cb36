"""Importing a million rows of 20 columns, compared with reading the same file in pandas.

    uv run python benchmarks/tables/run.py

CPU time and peak resident memory are per process, and the minimum of three alternating runs,
because other load only adds to them. The file has 19 numeric columns and a class column. pandas
only reads it into memory; Roost also detects its format, computes column statistics and writes the
arrays that guests read. pandas and pyarrow are installed in temporary folders and use the existing
NumPy. A second file with 500 columns is used only to measure memory.
"""

import json
import random
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any, Final

METHOD: Final = (
    "Importing a table of one million rows and 20 columns, compared with reading the same file "
    "in pandas."
)
REPEATS: Final = 3
MEMORY_MB: Final = 200
#: The maximum time relative to pandas, with and without pyarrow.
WITH, WITHOUT = 3, 6
#: The number of distinct rows, which are repeated to fill the file.
DIFFERENT: Final = 50_000
COUNTED: Final = """
import json, resource, sys, time
{work}
used = resource.getrusage(resource.RUSAGE_SELF)
print(json.dumps([time.process_time(), used.ru_maxrss / 1024]))
"""
ROOST: Final = """
from pathlib import Path
if len(sys.argv) > 3:
    sys.path.append(sys.argv[3])
else:
    sys.modules["pyarrow"] = None  # as if it were not installed
from roost.tables import import_table
import_table(Path(sys.argv[1]), Path(sys.argv[2]), "k")
"""
ON_A_BOARD: Final = f'sys.modules["numpy"] = None{ROOST}'
PEER: Final = """
sys.path.append(sys.argv[2])
import pandas
pandas.read_csv(sys.argv[1])
"""


def make_table(file: Path, rows: int, columns: int) -> None:
    """Write a deterministic table."""
    draw = random.Random(1)
    lines = [
        ",".join(f"{draw.gauss(5, 2):.4f}" for _ in range(columns - 1)) + f",{draw.randrange(3)}\n"
        for _ in range(min(rows, DIFFERENT * 20 // columns))
    ]
    with file.open("w") as out:
        out.write(",".join(f"c{at}" for at in range(1, columns)) + ",k\n")
        for at in range(0, rows, len(lines)):
            out.writelines(lines[: rows - at])


def install(package: str, folder: Path, *options: str) -> Path:
    """Install a package into a separate folder, with further options of pip."""
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--target", str(folder), package]
    subprocess.run([*pip, *options], check=True)
    return folder


def run(work: str, *args: Path) -> tuple[float, float]:
    """Return CPU seconds and MB of a process that runs the code `work`."""
    command = [sys.executable, "-c", COUNTED.format(work=work), *map(str, args)]
    done = subprocess.run(command, check=True, capture_output=True, text=True)
    seconds, megabytes = json.loads(done.stdout)
    return seconds, megabytes


def measure() -> list[dict[str, Any]]:
    """Alternate between Roost and pandas, and return the rows."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        file, wide, data = folder / "table.csv", folder / "wide.csv", folder / "data"
        pandas = install("pandas>=2.3", folder / "pandas")
        pyarrow = install("pyarrow>=21", folder / "pyarrow")
        make_table(file, 1_000_000, 20)
        runs = [
            (
                run(PEER, file, pandas),
                run(ROOST, file, data, pyarrow),
                run(ROOST, file, data),
                run(ON_A_BOARD, file, data),
            )
            for _ in range(REPEATS)
        ]
        peer, quick, plain, board = (
            [min(column) for column in zip(*side, strict=True)] for side in zip(*runs, strict=True)
        )
        file.unlink()
        make_table(wide, 100_000, 500)
        memory = [run(ROOST, wide, data, pyarrow)[1], run(ROOST, wide, data)[1]]
    what = "importing a table of 1,000,000 × 20"
    return [
        _row(f"{what}, with pyarrow", quick[0], peer[0], WITH),
        _row(f"{what}, without pyarrow", plain[0], peer[0], WITHOUT),
        _row(f"{what}, without pyarrow or NumPy (`roost-board`)", board[0], peer[0], None),
        _memory("peak memory, with pyarrow", quick[1], peer[1]),
        _memory("peak memory, without pyarrow", plain[1], peer[1]),
        _memory("memory, 100,000 × 500, with pyarrow", memory[0]),
        _memory("memory, 100,000 × 500, without pyarrow", memory[1]),
    ]


def _row(row: str, value: float, peer: float, most: int | None) -> dict[str, Any]:
    return {
        "row": row,
        "value": value,
        "unit": "CPU s",
        "peer": "pandas.read_csv, same file",
        "peer_value": peer,
        "ratio": value / peer,
        "budget": "–" if most is None else f"≤ {most} ×",
        "met": most is None or value <= most * peer,
    }


def _memory(row: str, value: float, peer: float | None = None) -> dict[str, Any]:
    return {
        "row": row,
        "value": value,
        "unit": "MB",
        "peer": "pandas.read_csv, same file" if peer else "limit",
        "peer_value": peer or MEMORY_MB,
        "ratio": value / (peer or MEMORY_MB),
        "budget": f"< {MEMORY_MB} MB",
        "met": value < MEMORY_MB,
    }


if __name__ == "__main__":
    for row in measure():
        print(row)
