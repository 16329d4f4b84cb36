"""Tables: importing a million rows of 20 columns, against pandas reading the same file.

    uv run python benchmarks/tables/run.py

Processor time and the peak of resident memory of a whole process: the least of three, in turns, as
other programs on the machine only add to it. The file has 19 columns of numbers and one of classes.
pandas reads it into memory and does nothing more; Roost also finds out its form, sums the columns
and writes what guests read. pandas and pyarrow are put into temporary folders, each with the NumPy
that is there. A second file has 500 columns, for the memory alone.
"""

import json
import random
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any, Final

REPEATS: Final = 3
MEMORY_MB: Final = 200
#: How much longer than pandas it may take.
WITH, WITHOUT = 3, 6
#: Different rows of a file; they repeat.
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
    """Write the same table each time."""
    draw = random.Random(1)
    lines = [
        ",".join(f"{draw.gauss(5, 2):.4f}" for _ in range(columns - 1)) + f",{draw.randrange(3)}\n"
        for _ in range(min(rows, DIFFERENT * 20 // columns))
    ]
    with file.open("w") as out:
        out.write(",".join(f"c{at}" for at in range(1, columns)) + ",k\n")
        for at in range(0, rows, len(lines)):
            out.writelines(lines[: rows - at])


def install(package: str, folder: Path) -> Path:
    """Put a package into a folder of its own."""
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--target", str(folder), package]
    subprocess.run(pip, check=True)
    return folder


def run(work: str, *args: Path) -> tuple[float, float]:
    """Return CPU seconds and MB of a process that does some work."""
    command = [sys.executable, "-c", COUNTED.format(work=work), *map(str, args)]
    done = subprocess.run(command, check=True, capture_output=True, text=True)
    seconds, megabytes = json.loads(done.stdout)
    return seconds, megabytes


def measure() -> list[dict[str, Any]]:
    """Import and read in turns."""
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
            [min(each) for each in zip(*side, strict=True)] for side in zip(*runs, strict=True)
        )
        file.unlink()
        make_table(wide, 100_000, 500)
        memory = [run(ROOST, wide, data, pyarrow)[1], run(ROOST, wide, data)[1]]
    what = "importing a table of 1,000,000 × 20"
    return [
        _row(f"{what}, with pyarrow", quick[0], peer[0], WITH),
        _row(f"{what}, without", plain[0], peer[0], WITHOUT),
        _row(f"{what}, without NumPy too, as on a board", board[0], peer[0], None),
        _memory("its peak memory, with pyarrow", quick[1], peer[1]),
        _memory("its peak memory, without", plain[1], peer[1]),
        _memory("memory, 100,000 × 500, with pyarrow", memory[0]),
        _memory("memory, 100,000 × 500, without", memory[1]),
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
