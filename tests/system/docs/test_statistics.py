"""The five clinics example as printed: five enrolled devices, owner policies and named partners."""

import asyncio
import json
import os
import re
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from xml.etree import ElementTree as ET

import numpy as np
import pandas as pd
import pytest
import statsmodels.formula.api as smf
from lifelines import KaplanMeierFitter
from roost.client import RoostError, aio, connect
from roost.client_wasm.reference import held_out
from roost.site.broker_config.mosquitto import find_mosquitto
from roost.site.state_dir import lock_holder_pid
from roost.stats.errors import AnalysisRefusedError, CohortChangedError
from roost.sums.fixed_point import encode_text_numbers
from roost.tables import import_table

from scripts.stats_driver import run_query
from tests.support.cli import kill_and_wait
from tests.support.enrolled_devices import up
from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.tutorial import Page
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = [
    pytest.mark.extra,
    pytest.mark.system,
    pytest.mark.slow,
    pytest.mark.filterwarnings("ignore:::lifelines"),
    pytest.mark.skipif(find_mosquitto() is None, reason="SKIPPED LOUDLY: mosquitto is missing"),
]


EXAMPLE = Page(Path(__file__).parents[3] / "examples/statistics/README.md")
SHELL, OUTPUT = EXAMPLE.commands, EXAMPLE.outputs
CLINICS = ["east", "harbor", "north", "south", "west"]
DATA = "patients"


@dataclass
class Study:
    """The folder in which a page runs, with what it printed and all broker traffic."""

    home: Path
    printed: dict = field(default_factory=dict)
    traffic: list = field(default_factory=list)

    @property
    def roost(self):
        """A client for the study's server."""
        return connect(state=self.home)

    def start(self, code, **options):
        """Start a shell script in the study's folder."""
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        env = {**os.environ, "PATH": path}
        return Process(["bash", "-ec", code], cwd=self.home, env=env, text=True, **options)

    def run(self, code):
        """Run a shell script that must succeed, and return its output."""
        with self.start(code, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
            out, err = process.communicate(timeout=DEADLINE_S)
        assert process.returncode == 0, out + err
        return out

    def wait_for_presences(self, text, devices=5):
        """Wait until the presences of all devices contain a text."""
        with self.roost.wire() as wire:
            wait_until(
                lambda: sum(text in m.payload for m in wire.collect("proplets/+/presence")),
                f"{devices} presences contain {text!r}",
                accept=lambda found: found >= devices,
            )

    @contextmanager
    def recording(self):
        """Record all broker traffic, starting with the retained messages."""
        with self.roost.wire() as wire:
            wire.subscribe("#")
            yield
            wire.catch_up()
            self.traffic.extend(iter(lambda: wire.next(0), None))


@contextmanager
def running_study(home, shell):
    """Start a page's server and devices."""
    study = Study(home)
    server = shell["server"].replace("127.0.0.1", f"127.0.0.1:{free_port(others=2)}").split()[2:]
    with up(*server, "--port", free_port(), "--state", home / ".roost"):
        study.run(shell["enroll"])
        with study.start(
            f"trap wait TERM\n{shell['devices']}wait", start_new_session=True
        ) as devices:
            try:
                yield study
            finally:
                os.killpg(devices.pid, signal.SIGTERM)


@pytest.fixture(scope="module")
def study(tmp_path_factory):
    with running_study(tmp_path_factory.mktemp("study"), SHELL) as study:
        with study.recording():
            study.wait_for_presences(b'"sums"')
            study.run(SHELL["allow"])
            study.wait_for_presences(b'"partners"')
            study.printed = {name: study.run(SHELL[name]) for name in OUTPUT}
        yield study


def test_three_commands_print_the_pooled_results(study):
    assert study.printed == OUTPUT
    pooled = pd.concat(pd.read_csv(study.home / f"{name}.csv") for name in CLINICS)
    pooled = pooled.assign(
        died=(pooled["died"] == "yes") * 1, smoker=(pooled["smoker"] == "yes") * 1
    )
    assert f"{len(pooled):,} people" in study.printed["describe"]
    for name in ("age", "bmi", "days"):
        values = pooled[name]
        numbers = f"{name} +{values.count()} .* {values.mean():.6g} +{values.std():.4g} "
        assert re.search(numbers, study.printed["describe"])

    fitted = json.loads(study.run(f"{SHELL['glm'].strip()} --json"))["tables"]["coefficients"]
    ours = pd.DataFrame(fitted).set_index("term")
    theirs = smf.logit("died ~ age + bmi + smoker + treatment", pooled).fit(disp=False, tol=1e-13)
    np.testing.assert_allclose(ours["coef"], theirs.params[ours.index], rtol=1e-6)
    np.testing.assert_allclose(ours["std_err"], theirs.bse[ours.index], rtol=1e-6)

    async def estimate():
        roost = await aio.connect(state=study.home)
        return await roost.stats.km(
            DATA, time="days", event="died", by="treatment", step=90, until=1080
        )

    result = asyncio.run(estimate())
    assert f"{result}\n" == study.printed["km"]
    for group, curve in result.frame().groupby("group"):
        rows = pooled[pooled["treatment"] == group]
        expected = KaplanMeierFitter().fit(np.ceil(rows["days"] / 90) * 90, rows["died"])
        np.testing.assert_allclose(curve["survival"], expected.predict(curve["time"]), rtol=1e-6)
    assert "placebo" in "".join(ET.parse(study.home / "survival.svg").getroot().itertext())


def find(numbers, content):
    """Return the numbers that occur as decimal text, or as a device's input without its mask."""
    written = {*map(int, re.findall(rb"(?<![\w.])-?\d{9,12}(?![\w.])", content))}
    encoded = {encode_text_numbers(b"%d" % number): number for number in numbers}
    heads = np.array(sorted(int.from_bytes(words[:8], "little") for words in encoded), "<u8")
    for shift in range(8):
        windows = np.frombuffer(content, "<u8", (len(content) - shift) // 8, shift)
        starts = 8 * np.flatnonzero(heads[np.searchsorted(heads[:-1], windows)] == windows) + shift
        written |= {encoded.get(content[start : start + 12]) for start in starts}
    return numbers & written


def runs_of_four(numbers):
    """Return every four consecutive numbers of at least two digits, which identify small counts."""
    runs = zip(*(numbers[n:] for n in range(4)), strict=False)
    return {run for run in runs if min(map(abs, run)) >= 10}


def test_server_never_sees_per_device_values(study):
    """The test recomputes each device's results and searches the server's data for them.

    STAT-067.
    """
    queries = [json.loads(m.payload)["query"] for m in study.traffic if m.topic == "stats/start"]
    single, totals, single_runs, total_runs = set(), set(), set(), set()
    for query in queries:
        local = json.loads(query) | {"data": "table"}
        vectors = [
            [
                *map(
                    int,
                    run_query(study.home / name / "data" / DATA, local).outputs["result"].split(),
                )
            ]
            for name in CLINICS
        ]
        total = [*map(sum, zip(*vectors, strict=True))]
        totals |= {*total}
        total_runs |= runs_of_four(total)
        single_runs |= {run for vector in vectors for run in runs_of_four(vector)}
        single |= {number for vector in vectors for number in vector}
    # Short numbers occur anywhere by chance.
    single, totals = (
        {n for n in numbers if abs(n) > 10**8} for numbers in (single - totals, totals)
    )
    assert len(queries) > 10
    assert len(single) > 1000

    held = [message.payload for message in study.traffic]
    for file in (study.home / ".roost").rglob("*"):
        with suppress(OSError):  # The services are running, and some entries are folders.
            held.append(file.read_bytes())
    # Configuration files repeat the temporary folder, whose number could match a device's counts.
    everything = b"\n".join(held).replace(bytes(study.home.parent), b"")
    assert len(find(totals, everything)) > 100
    assert find(single, everything) == set()
    assert find(single, b"x" + encode_text_numbers(b"%d" % max(single))) == {max(single)}
    written = runs_of_four([*map(int, re.findall(rb"(?<![\w.])-?\d{1,12}(?![\w.])", everything))])
    assert len(written & total_runs) > 100
    assert written & (single_runs - total_runs) == set()
    # Unmasked, every small number would end in four zero bytes; masked ones are random.
    parts = [message.payload for message in study.traffic if "/parts/" in message.topic]
    assert sum(map(len, parts)) > 100_000
    assert sum(part.count(bytes(4)) for part in parts) < 3
    sizes = "|".join(str(len(pd.read_csv(study.home / f"{name}.csv"))) for name in CLINICS)
    assert re.findall(rf'"(?:rows|people|count)": ?(?:{sizes})\b'.encode(), everything) == []

    topics = [message.topic for message in study.traffic]
    assert sum("/parts/" in topic for topic in topics) >= 5 * len(queries)
    assert sum(topic.endswith("/discard") for topic in topics) == len(queries)
    with study.roost.wire() as wire:
        assert wire.collect("stats/#") == []


def test_refusals_name_the_device_and_the_fix(study):
    """STAT-061."""
    stats = study.roost.stats
    with pytest.raises(
        AnalysisRefusedError, match="would refuse the analysis: corr is not allowed"
    ):
        stats.corr(DATA)
    with pytest.raises(RoostError, match="harbor"):
        stats.describe(DATA, devices=[name for name in CLINICS if name != "harbor"])
    with pytest.raises(
        AnalysisRefusedError, match=r"harbor.* refused.*10 .*\(min_subset\)"
    ) as error:
        stats.describe(DATA, ["bmi"], where="age == 89")
    assert "north" not in error.value.details["devices"]
    with pytest.raises(RoostError, match=r"below the minimum of 5.*widen --where"):
        stats.describe(DATA, ["bmi"], where="age > 200")


def test_roc_uses_the_held_out_rows_of_enrolled_devices(study):
    """The broker's ACL lets the devices read the model (STAT-038)."""
    sizes = []
    for name in CLINICS:
        file = study.home / f"{name}.csv"
        import_table(file, study.home / name / "data/labeled", "died", id="patient")
        sizes.append(len(pd.read_csv(file)))
    study.run("roost model init --table north.csv --label died --leave-out patient --model labeled")
    study.wait_for_presences(b'"labeled"')
    (summary,) = study.roost.stats.roc("labeled").rows()
    assert summary["n"] == sum(len(held_out(size, 0.1)) for size in sizes)


def test_device_lost_during_a_fit_is_named_in_the_error(study, monkeypatch):
    """STAT-060. This test comes last, because the device does not return."""
    monkeypatch.setattr("roost.stats.transport._RECONNECT_S", 0.2)

    def kill_before_a_step(step):
        if step == "secure sum 4: glm":
            kill_and_wait(lock_holder_pid(study.home / "west/state"))

    with pytest.raises(CohortChangedError, match="west went offline during the analysis"):
        study.roost.stats.glm(DATA, "died ~ age", family="binomial", progress=kill_before_a_step)
