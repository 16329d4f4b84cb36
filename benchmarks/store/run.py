"""The cost of a commit in PostgreSQL, compared with SQLite."""

import tempfile
import time
from collections.abc import Iterator
from functools import partial
from itertools import count
from pathlib import Path

from roost.chassis.effects import Publish
from roost.chassis.storage.port import StateStore

from benchmarks.comparison import alternating_medians
from tests.support.postgresql import running_postgresql
from tests.support.stores import Location, Note

EVENTS = 64
WARMUP, COMMITS = 20, 200
ENTITIES = 1000
SIZE = 500
TARGET = 1.5
METHOD = (
    f"Median of {COMMITS} commits of {EVENTS} events, alternating between the two stores. Each "
    f"event writes one of {ENTITIES:,} states of {SIZE} bytes, sets a timer, adds a message of "
    f"{SIZE} bytes to the outbox and removes an earlier one. The time includes serialization. Both "
    "stores flush each commit to the same disk. PostgreSQL runs on loopback without TLS, so a "
    "remote server adds one network round trip."
)


def time_commits(store: StateStore) -> Iterator[float]:
    """Commit one batch per iteration, and yield its duration in milliseconds."""
    published: list[int] = []
    for first in count(step=EVENTS):
        started = time.perf_counter()
        with store:
            store.mark_done(published)
            published = []
            for event in range(first, first + EVENTS):
                name, text = f"task-{event % ENTITIES}", str(event).ljust(SIZE, "x")
                store.put(("note", name), Note(text))
                store.set_timer(name, float(event))
                published.append(store.add_to_outbox(Publish(f"tasks/{name}", text.encode())))
        yield (time.perf_counter() - started) * 1000


def measure() -> list[dict[str, object]]:
    """Return the row for a commit of 64 events."""
    with (
        running_postgresql(fsync=True) as server,
        tempfile.TemporaryDirectory(dir=server.folder.parent) as folder,
        Location(Path(folder, "postgresql"), server.new_store_url()).open() as postgresql,
        Location(Path(folder, "sqlite")).open() as sqlite,
    ):
        commits = [partial(next, time_commits(store)) for store in (postgresql, sqlite)]
        value, baseline = alternating_medians(commits, COMMITS, warm_up_turns=WARMUP)
    return [
        {
            "row": f"commit of {EVENTS} events in PostgreSQL",
            "value": value,
            "unit": "ms",
            "peer": "SQLite, same run",
            "peer_value": baseline,
            "ratio": value / baseline,
            "budget": f"≤ {TARGET}",
            "met": value / baseline <= TARGET,
        }
    ]
