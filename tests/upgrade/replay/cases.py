"""Command lines, scripts and SDK programs as the manual of the last release shows them.

Run in an empty folder, with that release or today's code, this writes each case's result to
`results.json`. It needs three free ports from `SITE_PORT`, and uses only public interfaces.
Add cases, but never adapt one to unreleased code, except to state a released default.
"""

import asyncio
import json
import os
import random
import shlex
import subprocess
import sys
import time
import traceback
from contextlib import ExitStack, redirect_stdout
from functools import cache
from pathlib import Path

import numpy as np
from roost.cli.app import main
from roost.cli.background import running_roost
from roost.cli.ports import free_port
from roost.cli.state import StateDir
from roost.client import RoostError, aio, connect
from safetensors.numpy import load_file

DEVICES = ("proplet-1", "proplet-2", "proplet-3")
SCRIPT = """\
import numpy as np
import roost.train as fl

rows, initial = fl.shard(np.arange(20.0)), np.random.rand()
model = {{"w": np.zeros(1, "f"), "head.bias": np.zeros(1, "f")}}
with fl.round(model, samples=10, keep={keep!r}):
    model["w"] += {step}
"""
NOISE = """\
import numpy as np
import roost.train as fl

model, split = {"w": np.zeros(2)}, np.random.rand()
fl.evaluate(lambda: {"loss": -model["w"][1]}, samples=1)
with fl.round(model, samples=1):
    model["w"] += split, np.random.rand()
"""
EPOCH = """--hyperparams '{"epochs": 1}'"""
"""The released default. A request that states no setting may train a new model better."""
CASES = {}
RUNNING = ExitStack()
REFUSED = "refused"
VARYING = {"folder", "snapshot", "usage", "durations", "since", "launch", "notes", "left_out"}
"""Fields that hold paths, times, random ids or wording."""


def case(function):
    CASES[function.__name__] = function
    return function


def roost(line):
    """Run a command line with --json, and return the objects that it prints."""
    words = shlex.split(line)
    words.insert(1 if words[0] == "try" else 2, "--json")
    with Path("stdout").open("w+") as output, redirect_stdout(output):
        code = main(words)
        output.seek(0)
        if code:
            raise RoostError(f"{line}: {output.read()}")
        return [{k: v for k, v in json.loads(row).items() if k not in VARYING} for row in output]


def write(name, header, rows):
    Path(name).write_text("\n".join([header, *rows, ""]))


def weights(name):
    return [
        [key, array.tolist()] for key, array in sorted(connect().models.pull(name=name).items())
    ]


def train(name, options):
    # A sample fixes the scales. Those from devices may differ between releases.
    roost(f"model init --model {name} --table patients.csv --label died --hidden 2")
    roost(f"experiment start --id {name} --model {name} --dataset patients {EPOCH} {options}")
    return weights(name)


def simulate(step, keep=(), options="--devices 1"):
    Path("trial.py").write_text(SCRIPT.format(step=step, keep=keep))
    roost(f"try --rounds 1 --workers 1 -o out.safetensors --state trials {options} trial.py")
    return {name: array.tolist() for name, array in load_file("out.safetensors").items()}


def import_column(mount, header, cells, device="proplet-1"):
    """Import a table, and return the name and type of its first column."""
    write("t.csv", f"{header},z,y", (f"{x},{n % 7}.5,{n % 2}" for n, x in enumerate(cells * 20)))
    roost(f"data import t.csv --label y --dataset {mount} --on {device} --replace")
    table = json.loads(Path(f".roost/proplets/{device}/data/{mount}/table.json").read_text())
    return {key: table["inputs"][0][key] for key in ("name", "kind")}


@case
def import_tables():
    draw, reports = random.Random(3).random, []
    for number, device in enumerate(DEVICES, 1):
        rows = (
            f"{40 + 50 * draw():.0f},{'ab'[n % 2]},{1 + 9 * number * draw():.0f},{draw() < 0.7}"
            for n in range(100 + 20 * number)
        )
        write("patients.csv", "age,arm,days,died", rows)
        reports += roost(f"data import patients.csv --label died --dataset patients --on {device}")
    return reports


@case
def list_proplets():
    return [[proplet.name, proplet.status] for proplet in connect().proplets()]


@case
def fedavg():
    return train("fedavg", "--rounds 2")


@case
def fedadam_with_quantized_updates():
    return train("adam", "--rounds 2 --strategy fedadam --update-type I8")


@case
def secure_aggregation():
    return train("secure", "--rounds 1 --update-type sum")


@case
def predict():
    write("new.csv", "age,arm,days", ["50,a,3", "80,b,20"])
    roost("model predict --model fedavg -o predicted.csv new.csv")
    lines = Path("predicted.csv").read_text().splitlines()
    return [",".join(line.split(",")[:5]) for line in lines]  # Later releases append columns.


@case
def sdk_round():
    client = connect()
    round_id = client.rounds.start(
        "sdk", model="fedavg", hyperparams={"lr": 0.1, "dataset": "patients"}
    )
    *_, change = client.rounds.watch(round_id)
    return [change.outcome, change.model_topic, change.metrics, weights("fedavg")]


@case
def rollback_and_asyncio():
    async def pull():
        return await (await aio.connect()).models.pull(name="fedavg")

    roost("model rollback 1 --model fedavg")
    return [asyncio.run(pull()).version.topic, weights("fedavg")]


@case
def seeded_sampling():
    train("seeded", """--rounds 3 --per-round 1 --hyperparams '{"seed": 1}'""")
    return [sorted(connect().rounds.devices(f"seeded:000{n}")) for n in (1, 2, 3)]


@case
def task():
    roost("program allow echo -- echo")
    return roost("task run --id hello --on proplet-1 program:echo hello")


@case
def script_on_devices():
    Path("step.py").write_text(SCRIPT.format(step='fl.settings.get("step", 0)', keep="head.*"))
    roost(f"program allow step -- {sys.executable} {Path('step.py').absolute()}")
    options = """--on proplet-1 --hyperparams '{"step": 3}'"""
    roost(f"experiment start --program step --model step --rounds 1 {options}")
    return weights("step")


@case
def per_client_hyperparameters():
    steps = {"proplet-1": {"step": 10}, "proplet-2": {"step": 30}}
    request = {"hyperparams": {"step": 1}, "client_hyperparams": steps, "participants": [*steps]}
    Path("round.json").write_text(json.dumps(request))
    roost("round start --program step --model step --file round.json")
    return weights("step")


@case
def deeply_nested_hyperparameters():
    nested = '{"a":' * 61 + "1" + "}" * 61
    roost(f"round start --program step --model step --on proplet-1 --hyperparams '{nested}'")
    return "completed"


@case
def keep_for_another_architecture():
    return simulate(1, keep="*.running_*")


@case
def misspelled_keep():
    return simulate(1, keep="haed.*")


@case
def seeded_shards():
    options = """--devices 2 --hyperparams '{"seed": 1}'"""
    return simulate("rows.std() + initial", options=options)


@case
def describe():
    return connect().stats.describe("patients", ["age"], quantiles=()).rows()


@case
def regression():
    return connect().stats.glm("patients", "days ~ age + arm").rows()


@case
def survival():
    result = connect().stats.km("patients", time="days", event="died", by="arm", step=3, until=27)
    return {name: result.rows(name) for name in ("summary", "tests")}


@case
def months():
    return import_column("months", "month", ["2025-03", "2025-04"])


@case
def partly_marked_amounts():
    return import_column("amounts", "price", ["$5", "7"])


@case
def commented_header():
    return import_column("rooms", "# rooms", ["3", "8"])


@case
def lone_t():
    return import_column("flags", "member", ["t", "t"])


@case
def model_for_a_device_with_a_lone_t():
    import_column("flags", "member", ["t", "f"], "proplet-2")
    roost("model init --model flags --dataset flags --on proplet-1,proplet-2")
    roost("experiment start --rounds 1 --id flags --model flags --dataset flags")
    return sorted(connect().rounds.devices("flags:0001"))


@case
def line_of_17_mib():
    notes = [f"note{n}" for n in range(18)]
    rows = (f"{n % 7},{n % 2}" + f",{'a' * (10**6 if n == 39 else 1)}" * 18 for n in range(40))
    write("wide.csv", ",".join(["x", "y", *notes]), rows)
    options = " ".join(f"--leave-out {name}" for name in notes)
    return roost(f"data import wide.csv --label y --dataset wide --on proplet-1 {options}")


@case
def series_with_a_gap():
    rows = (f"2025,1,{day},{hour},{hour % 5}.5" for day in (1, 2, 9) for hour in range(24))
    write("heat.csv", "year,month,day,hour,heat", rows)
    options = "--kind series --window 4 --columns heat --targets heat --horizon 1"
    roost(f"data import heat.csv --dataset heat --on proplet-1 {options}")
    return np.load(".roost/proplets/proplet-1/data/heat/x.npy").shape


@case
def results_and_local_baselines():
    train("compared", "--rounds 2 --local-baselines")
    rows = connect().experiments("compared").results().rows()
    return sorted(rows, key=lambda row: json.dumps(row, sort_keys=True))


@case
def promotion():
    train("promoted", "--rounds 2")
    client = connect()
    client.models.promote(1, "promoted", reason="reviewed")
    return [client.models.pull("production", "promoted").version.topic, weights("promoted")]


@case
def appended_table():
    for rows in (range(40), range(30, 60)):
        write("visits.csv", "visit,x,y", (f"{n},{n % 7}.5,{n % 2}" for n in rows))
        options = "--label y --dataset visits --on proplet-1 --append --key visit"
        roost(f"data import visits.csv {options}")
    folder = Path(".roost/proplets/proplet-1/data/visits")
    return [[file.name, np.load(file).tolist()] for file in sorted(folder.glob("[xy].npy"))]


@cache
def enroll_device():
    """Start a second site, whose only device has enrolled, and return a client of it."""
    state = StateDir.at("secured")
    options = f"--proplets 0 --port {free_port()} --dashboard-port off --host 127.0.0.1"
    listen = ("--listen", f"127.0.0.1:{os.environ['SITE_PORT']}")
    RUNNING.enter_context(running_roost(state, *options.split(), *listen)).ready(state)
    invitation = roost("device invite north --state secured")[-1]["line"]
    roost(f"device join {shlex.quote(invitation)} --dir north")
    Path("noise.py").write_text(NOISE)
    command = f"--dir north -- {sys.executable} -m roost.train noise.py"
    roost(f"program allow default {command}")
    roost(f"program allow public --env ROOST_PUBLIC_SEEDS=1 {command}")
    settings = dict(
        word.split("=", 1) for word in shlex.split(Path("north/proplet.env").read_text())
    )
    proplet = subprocess.Popen([sys.executable, "-m", "roost.proplet"], env=os.environ | settings)
    RUNNING.enter_context(proplet)
    RUNNING.callback(proplet.terminate)
    client = connect(state="secured")
    while not client.proplets():
        assert proplet.poll() is None
        time.sleep(0.1)
    return client


def train_on_enrolled_device(program, options=""):
    """Return the sums of the numbers that a script draws before and inside its block."""
    client, names = enroll_device(), f"--id {program} --model {program} --program {program}"
    roost(f"experiment start {names} --rounds 2 --state secured {options}")
    return client.models.pull(name=program)["w"].tolist()


@case
def enrolled_device():
    return train_on_enrolled_device("default", "--local-baselines")


@case
def enrolled_device_alone_equals_its_federation():
    (site,) = enroll_device().experiments("default").results().sites
    return site.alone["loss"] == site.federated["loss"] < 0


@case
def enrolled_device_with_public_seeds():
    return train_on_enrolled_device("public")


if __name__ == "__main__":
    results, state = {}, StateDir.at(".roost")
    options = f"--proplets 3 --port {free_port()} --dashboard-port off"
    with running_roost(state, *options.split()) as site, RUNNING:
        site.ready(state)
        for name, function in CASES.items():
            try:
                results[name] = function()
            except RoostError:
                traceback.print_exc()
                results[name] = REFUSED
    Path("results.json").write_text(json.dumps(results, indent=1) + "\n")
