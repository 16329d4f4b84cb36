"""Run the benchmarks and write benchmarks/results.md. `make bench ARGS=guest` runs one section.

Each value is compared with a baseline from the same run, so only ratios carry over to another
machine. No test asserts these results. The page's summary and the README's headline figures are
regenerated from the recorded rows.

`large` selects all large-model sections. With any option, their results are printed, not recorded.
`usecases` writes its own page, docs/reference/experiments.md.
"""

import argparse
import datetime as dt
import importlib
import os
import platform
import signal
import sys
from pathlib import Path
from typing import Any

import psutil

from benchmarks import report
from benchmarks.large.cases import Options
from benchmarks.requirements import describe_missing_packages

LARGE = (
    "large-speed",
    "large-memory",
    "large-link",
    "large-proxy",
    "large-checkpoints",
    "large-sizes",
)
TOPICS = (
    "rounds",
    *LARGE,
    "sums",
    "dropouts",
    "slowline",
    "slowdevices",
    "uneven",
    "scale",
    "enrollment",
    "largefleet",
    "store",
    "tasks",
    "projects",
    "fleet",
    "sites",
    "faults",
    "failover",
    "averaging",
    "forwarding",
    "streams",
    "serving",
    "collection",
    "embedded",
    "startup",
    "overrides",
    "guest",
    "networks",
    "backbone",
    "phones",
    "learning",
    "privacy",
    "heart",
    "brca",
    "usecases",
    "strategies",
    "training",
    "simulation",
    "sweeps",
    "flower",
    "proplet",
    "components",
    "tables",
    "statistics",
    "mlp",
    "nightly",
    "trees",
    "boosting",
    "dashboard",
)
BUSY_PERCENT = 20
RESULTS = Path(__file__).with_name("results.md")
README = Path(__file__).parents[1] / "README.md"
PAGE_TOPICS = tuple(topic for topic in TOPICS if topic != "usecases")


def parse_arguments(argv: list[str]) -> tuple[list[str], Options, Path | None]:
    """Return the requested topics, the options of the large-model sections, and `--flamby`."""
    parser = argparse.ArgumentParser(prog="benchmarks", description=__doc__)
    parser.add_argument("topics", nargs="*", help=f"default: all of {', '.join(TOPICS)}")
    parser.add_argument(
        "--flamby", type=Path, metavar="FOLDER", help="a checkout of FLamby; brca needs it"
    )
    large = parser.add_argument_group("large-model sections")
    large.add_argument("--millions", type=int, help="parameters of the synthetic model")
    large.add_argument("--rounds", type=int, help="number of rounds")
    large.add_argument("--outage-s", type=float, help="length of a network outage")
    large.add_argument("--only", nargs="+", metavar="CASE", help="run only these cases")
    arguments = vars(parser.parse_args(argv))
    names, flamby = arguments.pop("topics"), arguments.pop("flamby")
    if "brca" in names and flamby is None:
        parser.error("brca needs --flamby FOLDER, a checkout of https://github.com/owkin/FLamby")
    topics = [topic for name in names for topic in (LARGE if name == "large" else [name])]
    options = Options(**arguments)
    if options != Options() and not set(topics or TOPICS) <= set(LARGE):
        parser.error(f"options apply only to {', '.join(LARGE)}")
    return topics, options, flamby


def main(argv: list[str]) -> int:
    """Run the requested topics (default: all) and update the results page.

    Returns:
        The exit code: 1 if a row misses its target, 2 for an unknown topic or a missing package.
    """
    wanted, options, flamby = parse_arguments(argv)
    unknown = set(wanted) - set(TOPICS)
    if unknown:
        print(f"unknown topic: {', '.join(sorted(unknown))}; choose from {', '.join(TOPICS)}")
        return 2
    if missing := list(describe_missing_packages(wanted or TOPICS)):
        print(*missing, sep="\n")
        return 2
    missed = 0
    for topic in wanted or TOPICS:
        if topic == "brca" and flamby is None:
            print("skipping brca, which needs --flamby FOLDER")
            continue
        print(f"measuring {topic} …", flush=True)
        if topic == "usecases":
            missed += not importlib.import_module("benchmarks.usecases.run").write_page(machine())
            continue
        before = psutil.cpu_percent(interval=1)
        if topic in LARGE:
            module = importlib.import_module(f"benchmarks.{topic.replace('-', '.')}")
            rows = module.measure(options)
        else:
            module = importlib.import_module(f"benchmarks.{topic}.run")
            rows = module.measure(flamby) if topic == "brca" else module.measure()
        missed += sum(not row["met"] for row in rows)
        text = section(topic, module.METHOD, rows, before)
        print(text)
        if options == Options():
            record({topic: text}, RESULTS, README)
            print(f"wrote {RESULTS}")
    return 1 if missed else 0


def record(measured: dict[str, str], results: Path, readme: Path) -> None:
    """Replace the measured sections of the results page, and update its summary and the README."""
    page = results.read_text(encoding="utf-8") if results.exists() else ""
    sections = report.parse_sections(page) | measured
    results.write_text(report.format_page(sections, PAGE_TOPICS), encoding="utf-8")
    text = report.update_readme(readme.read_text(encoding="utf-8"), sections)
    readme.write_text(text, encoding="utf-8")


def machine() -> str:
    """Describe the machine."""
    model = next(
        (
            line.partition(":")[2].strip()
            for line in Path("/proc/cpuinfo").read_text().splitlines()
            if line.startswith("model name")
        ),
        platform.machine(),
    )
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
    return (
        f"{os.cpu_count()} × {model}, {memory:.0f} GiB, {platform.system()} "
        f"{platform.release()}, Python {platform.python_version()}"
    )


def section(topic: str, method: str, rows: list[dict[str, Any]], cpu_percent: float) -> str:
    """Return one topic's Markdown section: its method, run conditions and table."""
    now = dt.datetime.now(dt.UTC)
    busy = " (busy machine)" if cpu_percent > BUSY_PERCENT else ""
    conditions = (
        f"Measured with `make bench ARGS={topic}` at {now:%Y-%m-%d %H:%M} UTC on {machine()}. "
        f"CPU usage before the run: {cpu_percent:.0f}%{busy}."
    )
    return "\n\n".join([f"## {topic}", method, conditions, report.format_table(rows)])


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # Clean up, as after Ctrl-C.
    sys.exit(main(sys.argv[1:]))
