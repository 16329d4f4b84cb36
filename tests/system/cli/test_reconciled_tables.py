"""Three sites train together, although their imports made different guesses (TABLE-090)."""

import gzip
import json
import re
from base64 import b64encode
from pathlib import Path
from unittest.mock import Mock

import pytest
from roost.client import connect
from roost.client.mqtt.broker_discovery import resolve_broker_url
from roost.client.mqtt.connection import BrokerConnection, list_retained
from roost.protocol.round.formats.model import encode_model
from roost.protocol.task.presence import Presence
from roost.protocol.task.topics import PRESENCE
from roost.tables import import_table

from tests.client_wasm.runner import Job, run
from tests.support.waiting import wait_until

from .test_privacy_canaries import DEVICES, fleet

__all__ = ["fleet"]

pytestmark = pytest.mark.system

HEADER = "amount,branch,secured,default"
TREES = ("--arch", "trees", "--set", "trees=1")


def loans(rows, header=HEADER, label=lambda n: "yes" if n % 3 else "no"):
    lines = (
        f"{n * 37 % 90 * 500},branch {chr(65 + n % 25)},{'YN'[n % 2]},{label(n)}\n"
        for n in range(rows)
    )
    return f"{header}\n{''.join(lines)}"


def give(fleet, dataset, tables, **options):
    for device, text in zip(DEVICES, tables, strict=False):
        Path(f"{device}.csv").write_text(text)
        import_table(
            Path(f"{device}.csv"), fleet.state.mount(device, dataset), "default", **options
        )


def give_differing(fleet, dataset):
    """Import a stray U in a Y/N column, capital headings, and branches that look like ids."""
    odd = loans(150) + "500,branch A,U,no\n"
    give(fleet, dataset, [odd, loans(130, "AMOUNT,BRANCH,SECURED,DEFAULT"), loans(40)])


def allow_trees(fleet, roost, dataset, device):
    """Set an owner's terms, and wait until the device has announced them."""

    def read_terms():
        with BrokerConnection.connect(resolve_broker_url(None, fleet.state.root)) as wire:
            [card] = [p for p in list_retained(wire, PRESENCE, Presence) if p.proplet_id == device]
        return (card.purposes or {}).get(dataset, {}).keys()

    terms = ("--dataset", dataset, "--trees", "--sum-of", 3)
    answer = roost("data", "allow", *terms, "--on", device, *fleet.at)
    assert answer.code == 0, answer.err
    wait_until(lambda: read_terms() >= {"trees", "training"})


def train(fleet, roost, dataset, model, *options):
    start = ["experiment", "start", "--dataset", dataset, "--model", model, "--id", model]
    answer = roost(*start, "--rounds", 1, *options, *fleet.at)
    assert answer.code == 0, answer.err
    schema = json.loads(connect(state=fleet.state.root).models.pull(name=model).metadata["schema"])
    return answer.out + answer.err, {column["name"]: column for column in schema["inputs"]}


@pytest.mark.parametrize(
    ("model", "options"), [("mlp", ()), ("trees", TREES), ("noisy", ("--epsilon", 8))]
)
def test_all_sites_train(fleet, roost, model, options):
    give_differing(fleet, "loans")
    text, inputs = train(fleet, roost, "loans", f"loans-{model}", *options)
    assert "is left out" not in text
    assert "3 updates" in text or "3 devices" in text, text
    assert f"warning: 'branch' counts as empty on {DEVICES[2]}" in text
    assert ([*inputs], inputs["secured"]["words"]) == (["amount", "branch", "secured"], ["N", "Y"])
    for device in DEVICES:
        answer = roost("model", "predict", f"{device}.csv", "--model", f"loans-{model}", *fleet.at)
        assert answer.code == 0, answer.err
    if model == "mlp":
        scores = roost(
            "stats", "roc", "--model", "loans-mlp", "--dataset", "loans", "--all-rows", *fleet.at
        )
        assert (scores.code, "321" in scores.out) == (0, True), scores.out + scores.err


def test_served_trees_accept_yes_and_no_if_one_site_writes_1_and_0(fleet, roost):
    words = loans(150, label=lambda n: "yes" if n % 2 else "no")
    give(fleet, "flags", [words, words, words.replace(",N,", ",0,").replace(",Y,", ",1,")])
    train(fleet, roost, "flags", "flags", *TREES)
    model = connect(state=fleet.state.root).models.pull(name="flags").model
    cells = ["yes", True, 1, "no", False, 0]
    rows = (json.dumps({"amount": 500, "branch": "branch A", "secured": cell}) for cell in cells)
    lines = (json.dumps({"topic": "in", "payload": b64encode(r.encode()).decode()}) for r in rows)
    serving = ["serve", "json-base64"]
    answers = run(Job(encode_model(model), argv=serving, stdin="\n".join(lines).encode())).events
    assert answers == [answers[0]] * 3 + [answers[3]] * 3
    assert (answers[0]["predicted default"], answers[3]["predicted default"]) == ("no", "yes")


def test_all_sites_fit_trees_under_their_owners_terms(fleet, roost):
    give_differing(fleet, "terms")
    for device in DEVICES:
        allow_trees(fleet, roost, "terms", device)
    assert [*train(fleet, roost, "terms", "terms", *TREES)[1]] == ["amount", "secured"]


def test_the_summary_repeats_warnings_whose_advice_works(fleet, roost, monkeypatch):
    amounts = loans(150, label=lambda n: n % 25 * 40)
    give(fleet, "sums", [amounts] * 3, predict="number")
    give(fleet, "sums", [amounts] * 2, predict="classes")
    text, _ = train(fleet, roost, "sums", "classes")
    left_out = f"warning: {DEVICES[2]} is left out: it predicts default as number, others as"
    assert text.count(f"{left_out} classes: import it again with --replace --predict classes") == 2
    assert text.count("If they are amounts or counts, import the tables again with --repl") == 2
    assert left_out in roost("experiment", "show", "classes", *fleet.at).out
    give(fleet, "sums", [amounts] * 3, predict="classes")
    again = ["experiment", "start", "--dataset", "sums", "--model", "classes", "--rounds", 1]
    text = roost(*again, *fleet.at).out
    assert ("from 3 updates" in text, "--arch trees" in text) == (True, False)
    assert "train a new --model with `--set holdout=0.2`" in text
    give(fleet, "sums", [amounts] * 3, predict="number")
    text = roost(*again, *fleet.at).err
    assert ("amounts or counts" in text, "train with a new --model" in text) == (False, True)
    text, _ = train(fleet, roost, "sums", "numbers", "--set", "holdout=0.2")
    assert ("amounts or counts" in text, "samples held out" in text) == (False, True)
    Path("new.csv").write_text(f"{amounts}lots,branch A,Y,0\n")
    answer = roost("model", "predict", "new.csv", "--model", "numbers", "-o", "a.csv.gz", *fleet.at)
    assert (answer.code, "no prediction for 1 row (row 151)" in answer.err) == (2, True)
    rows = gzip.decompress(Path("a.csv.gz").read_bytes()).decode().splitlines()
    assert [number for number, row in enumerate(rows) if row.endswith(",")] == [151]
    with monkeypatch.context() as patch:
        patch.setattr("roost.modeling.inference.write_rows", Mock(side_effect=BrokenPipeError))
        answer = roost(
            "model", "predict", "new.csv", "--model", "numbers", "-o", "b.csv", *fleet.at
        )
    assert "cannot write" not in answer.err


def test_the_advice_for_an_assumed_coding_works(fleet, roost):
    odd, coded = loans(150) + "500,branch A,U,no\n", loans(130).replace(",N,", ",1,")
    give(fleet, "codes", [odd, odd, coded.replace(",Y,", ",2,")])
    text, _ = train(fleet, roost, "codes", "codes", "--epsilon", 8)
    assert "reads 0 as 'N', 1 as 'Y', and any other number as missing" in text
    again = ["experiment", "start", "--dataset", "codes", "--model", "codes", "--rounds", 1]
    answer = roost(*again, *fleet.at)
    assert "if 'secured' has numbers, the model reads 0 as 'N'" in answer.out + answer.err
    Path("recoded.csv").write_text(loans(130))
    where = ["recoded.csv", "--dataset", "codes", "--label", "default", "--on", DEVICES[2]]
    assert roost("data", "import", *where, "--replace", *fleet.at).code == 0
    assert "has numbers on" not in train(fleet, roost, "codes", "recoded", "--epsilon", 8)[0]


def test_the_advice_for_an_empty_column_works(fleet, roost):
    lines = loans(40).splitlines(keepends=True)
    stray = [re.sub(r"^\d+", "lots" if n % 3 == 1 else str(n % 4), x) for n, x in enumerate(lines)]
    give(fleet, "gaps", [loans(150), loans(130), "".join(stray)])
    text, _ = train(fleet, roost, "gaps", "gaps")
    assert text.count("--missing, and import the file again with --replace --reset-type 'amo") == 2
    assert "import the file again with --replace --words 'branch'" in text
    where = [f"{DEVICES[2]}.csv", "--dataset", "gaps", "--label", "default", "--on", DEVICES[2]]
    advice = ["--replace", "--reset-type", "amount", "--missing", "lots", "--words", "branch"]
    assert roost("data", "import", *where, *advice, *fleet.at).code == 0
    assert "counts as empty" not in train(fleet, roost, "gaps", "whole")[0]
