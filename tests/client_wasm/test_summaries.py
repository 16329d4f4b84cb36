"""What the guest reports about a table, and what stays on the device."""

import json
import re
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from roost.sums.fixed_point import decode_total, encode_text_numbers
from roost.tables import Schema, describe_schema_mismatch, merge_schemas
from roost.tables.schemas.column_statistics import apply_summed_statistics, schema_for_devices
from roost.tables.schemas.schema import SchemaSource

from .runner import IDS, Job, random_layers, run
from .test_tables import imported, model_for, schema_for

PRIVATE = ["columns", "rounded-columns"]
RECORDED = sorted((Path(__file__).parents[1] / "upgrade" / "tables").iterdir())


def patients(*extra, rows=40, classes=("ill", "well")):
    lines = (
        f"{40 + n * 7 % 31}.5,{['zoster', 'asthma'][n % 2]},{classes[n // 2 % 2]}"
        for n in range(rows)
    )
    return "\n".join(["age,diagnosis,kind", *extra, *lines, ""])


def ask(files, query, schema=None, **env):
    job = Job(schema and schema.encode(), files, argv=[query], input="schema", env=env)
    done = run(job)
    assert done.code == 0, done.stderr
    assert (done.stdout, done.stderr) == (b"", "")
    [reply] = done.files.values()
    return reply


@pytest.mark.parametrize("query", ["describe", *PRIVATE])
@pytest.mark.parametrize("rare_rows", [1, 4])
def test_categories_are_sorted_and_rare_categories_are_withheld(tmp_path, query, rare_rows):
    """TABLE-011."""
    reply = ask(imported(tmp_path, patients(*["50.5,kuru,ill"] * rare_rows)), query)
    column = json.loads(reply)["inputs"][1]
    assert column.pop("withheld", None) == (True if query == "describe" else None)
    assert column == {"name": "diagnosis", "kind": "words", "words": ["asthma", "zoster"]}


def test_spellings_of_a_category_count_together(tmp_path):
    files = imported(tmp_path, patients(*["50.5,Gout,ill"] * 2, *["50.5,gout,ill"] * 3))
    assert json.loads(ask(files, "columns"))["inputs"][1]["words"] == ["asthma", "gout", "zoster"]


@pytest.mark.parametrize("folder", RECORDED, ids=lambda path: path.name)
def test_rare_categories_are_withheld_for_tables_of_earlier_releases(folder):
    files = {f"train/{file.name}": file.read_bytes() for file in (folder / "fruit").iterdir()}
    stored = json.loads(files["train/table.json"])["inputs"]
    features = np.load(folder / "fruit" / "features.npy")
    sent = json.loads(ask(files, "describe"))["inputs"]
    [at] = [at for at, column in enumerate(stored) if column["kind"] == "words"]
    words = stored[at]["words"]
    common = [word for n, word in enumerate(words) if (features[:, at] == n).sum() >= 5]
    assert sent[at]["words"] == sorted(common) != words


@pytest.mark.parametrize("query", ["describe", *PRIVATE, "survey", "moments", "check"])
def test_no_query_reveals_the_values_or_the_class_of_one_person(tmp_path, query):
    """TABLE-011, TABLE-013, TABLE-014, TABLE-015."""

    def answer(name, load, diagnosis, kind):
        header, *rows = patients().splitlines()
        lines = [f"load,{header}", *(f",{row}" for row in rows), f"{load},55,{diagnosis},{kind}"]
        files = imported(tmp_path / name, "\n".join(lines))
        known = schema_for(files)
        known = replace(known, output=replace(known.output, classes=("ill", "well")))
        return ask(files, query, schema_for_devices(known), MIN_CATEGORY_ROWS="1")

    reply = answer("a", 51234, "kuru", "huntington")
    assert reply == answer("b", 7.5, "gout", "relapsed")
    assert not re.search(rb'51234|kuru|huntington|"count":1\b|"rows"', reply)


def test_a_summary_marks_what_it_withholds(tmp_path):
    """TABLE-015, TABLE-095."""
    common, rare = (imported(tmp_path / n, patients(*r)) for n, r in (("a", []), ("b", ["1,x,y"])))
    known = schema_for_devices(schema_for(common))
    for files, is_withheld in ((common, False), (rare, True)):
        reply = ask(files, "rounded-columns", REPORT_WITHHELD="1")
        assert reply == ask(files, "describe")
        label = json.loads(reply)["output"]
        assert (label["classes"], label["withheld"]) == (["ill", "well"], is_withheld)
        assert json.loads(ask(files, "check", known)).get("skips_rows", False) == is_withheld
        assert "skips_rows" not in json.loads(ask(files, "private-check", known))


@pytest.mark.parametrize(("events", "classes"), [(0, ["no"]), (2, ["no", "yes"])])
def test_a_rare_outcome_keeps_its_class_only_if_it_occurs(tmp_path, events, classes):
    """TABLE-011."""
    files = imported(tmp_path, patients(*["50.5,asthma,yes"] * events, classes=("no", "no")))
    assert json.loads(ask(files, "describe"))["output"]["classes"] == classes


def test_a_constant_is_exact_and_a_rare_flag_counts_as_constant(tmp_path):
    """TABLE-014."""
    rows = "".join(f"3025,{int(n == 7)},{n % 2},{n}.5\n" for n in range(32))
    files = imported(tmp_path, f"altitude,flag,common,kind\n{rows}")
    altitude, flag, common = json.loads(ask(files, "describe"))["inputs"]
    assert (altitude["sum"] / 32, altitude["spread"], altitude["zero_one"]) == (3025, 0, False)
    assert (flag["sum"], flag["squares"], flag["zero_one"]) == (0, 0, True)
    assert (common["sum"], common["spread"], common["zero_one"]) == (16, 8, True)


def test_one_value_among_zeros_is_rounded_before_a_secure_sum(tmp_path):
    """TABLE-013."""

    def moments(name, income):
        rows = "".join(f"{income if n == 7 else 0},{'ab'[n % 2]}\n" for n in range(32))
        files = imported(tmp_path / name, f"income,kind\n{rows}")
        return ask(files, "moments", schema_for_devices(schema_for(files)))

    assert moments("a", 51234) == moments("b", 50000)


def test_a_class_is_not_named_if_all_classes_are_rare(tmp_path):
    """TABLE-075, GUEST-142."""
    known = schema_for(imported(tmp_path / "a", patients()))
    files = imported(tmp_path / "b", patients(rows=4, classes=("secret", "hidden")))
    reply = json.loads(ask(files, "check", schema_for_devices(known)))
    done = run(Job(model_for(known, random_layers([3, 2], 1)), files))
    assert (reply["fits"], done.code) == (False, 2)
    assert not re.search("secret|hidden", reply["reason"] + done.stderr)
    assert re.search(b"secret|hidden", done.files["private-cause"])


@pytest.mark.parametrize("query", PRIVATE)
@pytest.mark.parametrize("row", ["61.25,kuru,ill", ",asthma,relapsed"])
def test_one_more_row_does_not_change_a_private_summary(tmp_path, query, row):
    before = ask(imported(tmp_path / "a", patients()), query)
    assert ask(imported(tmp_path / "b", patients(row)), query) == before


@pytest.mark.parametrize("pair", [("no", "yes"), ("0", "1")])
def test_a_binary_label_does_not_reveal_whether_the_rare_class_occurs(tmp_path, pair):
    for name, extra in (("none", []), ("one", [f"50.5,asthma,{pair[1]}"])):
        files = imported(tmp_path / name, patients(*extra, classes=(pair[0], pair[0])))
        assert json.loads(ask(files, "columns"))["output"]["classes"] == list(pair)


@pytest.mark.parametrize(
    ("center", "deviation"), [(0, 1), (-3e-9, 1e-12), (1.7e9, 0.01), (1e30, 1e29), (-7.25, 0)]
)
def test_a_secure_sum_gives_the_scales_of_plain_summaries(tmp_path, center, deviation):
    rng, devices = np.random.default_rng(0), {}
    for rows in (6, 50, 300):
        values = rng.normal(center + rows % 7 * deviation, deviation, rows).tolist()
        text = "a,kind\n" + "".join(f"{a!r},{rng.normal():.3f}\n" for a in values)
        devices[str(rows)] = imported(tmp_path / str(rows), text)
    plain = merge_schemas(
        {n: json.loads(files["train/table.json"]) for n, files in devices.items()}
    )[0]
    parts = [
        encode_text_numbers(ask(files, "moments", schema_for_devices(plain)))
        for files in devices.values()
    ]
    total = np.sum([np.frombuffer(part, "<u4") for part in parts], axis=0, dtype="<u4")
    blank = schema_for(imported(tmp_path / "blank", "a,kind\n1,0.5\n2,1.5\n"))
    summed = apply_summed_statistics(blank, decode_total(total.tobytes()))
    for got, wanted in ((summed.inputs[0], plain.inputs[0]), (summed.output, plain.output)):
        assert got.mean == pytest.approx(wanted.mean, rel=1e-12, abs=0)
        assert got.scale == pytest.approx(wanted.scale, rel=1e-4, abs=0)


def test_rounded_statistics_still_scale_a_column(tmp_path):
    """TABLE-014."""
    files = imported(tmp_path, patients())
    exact = schema_for(files)
    total = ask(files, "moments", schema_for_devices(exact, ["age"])).decode()
    rounded, age = apply_summed_statistics(exact, total).inputs[0], exact.inputs[0]
    assert (rounded.mean, rounded.scale) == (56, 8) != (age.mean, age.scale)
    assert abs(rounded.mean - age.mean) < age.scale / 2


MODEL_TABLE = "weight,day,colour,kind\n1 kg,2026-01-01,red,a\n2 kg,2026-01-02,blue,b\n"


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("red", "pink"),
        ("weight", "wieght"),
        (" kg", " g"),
        (" kg", ""),
        ("2026-01-0", "1"),
        ("blue,b", "blue,c" + "\n2 kg,2026-01-02,blue,c" * 4),
        (",kind", ",sort"),
    ],
)
def test_device_schema_check_matches_the_server_check(tmp_path, old, new):
    schema = schema_for(imported(tmp_path / "model", MODEL_TABLE))
    label = "sort" if "sort" in new else "kind"
    files = imported(tmp_path / "device", MODEL_TABLE.replace(old, new), label)
    reason = describe_schema_mismatch(schema, json.loads(files["train/table.json"]))
    assert bool(reason) == (new != "pink")
    reply = json.loads(ask(files, "check", schema_for_devices(schema)))
    assert reply == {"v": 1, "fits": not reason, "reason": reason}


@pytest.mark.parametrize(
    ("extra", "fits"),
    [
        (["50.5,asthma,secret"] * 4, True),
        (["50.5,asthma,secret"] * 5, False),
        ([f"50.5,asthma,secret{letter}" for letter in "abc"] * 3, False),
    ],
)
def test_rows_of_a_rare_class_are_skipped_and_no_class_is_named(tmp_path, extra, fits):
    base = imported(tmp_path / "a", patients())
    plain = schema_for(base)
    files = imported(tmp_path / "b", patients(*extra))
    reply = ask(files, "private-check", schema_for_devices(plain))
    assert json.loads(reply)["fits"] == fits
    layers = random_layers([3, 2], 1)
    model = model_for(Schema(plain.inputs, plain.output, SchemaSource.PUBLIC), layers)
    done = run(Job(model, files))
    summed = run(Job(model_for(plain, layers), files, env={**IDS, "UPDATE_TYPE": "sum"}))
    assert (done.code, summed.code) == ((0, 0) if fits else (2, 2))
    assert "secret" not in reply.decode() + done.stderr + summed.stderr
    if fits:
        assert done.files["update"] == run(Job(model, base)).files["update"]
