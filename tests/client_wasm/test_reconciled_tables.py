"""The guests read a table that differs from a model's schema as the schema says (TABLE-091)."""

import json
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pytest
from roost.client.privacy_protection import PrivacyProtection
from roost.client.tabular import schema_builder
from roost.client.tabular.device_queries import TableQuery
from roost.client_wasm.stats_vectors import HEADER as RESULT_HEADER
from roost.tables import ReadOptions, encode_table, merge_schemas, schema_from_json
from roost.tables.schemas.column_statistics import schema_for_devices
from roost.tables.schemas.merge import reconcile_summaries

from scripts.stats_driver import run_query

from .runner import Job, random_layers, run
from .test_tables import imported, model_for

RECORDED = Path(__file__).parents[1] / "upgrade/reconciled_schemas/1/schema.json"
HEADER = "amount,secured,zone,paid"


def table(header=HEADER, secured="NY", zone=("east", "west"), paid="NY", extra=""):
    rows = (
        f"{n * 7 % 23}.5,{secured[n % 2]},{zone[n % 3 > 0]},{paid[n % 5 > 1]}\n" for n in range(20)
    )
    return f"{header}\n{''.join(rows)}{extra}"


ODD = table(extra="3.5,U,east,U\n")
AS_WORDS = {"answers": ReadOptions(words=frozenset({"secured", "paid"}))}
VARIANTS = {
    "yes/no": (table(secured=("false", "true"), paid=("no", "yes")), table()),
    "digits": (table(secured="01", paid="01"), table()),
    "capitals": (table(HEADER.upper()), table()),
    "absent": (table(HEADER.replace("zone", "other")), table(zone=("", ""))),
    "numbers": (table(zone=("3.5", "8.5")), table(zone=("", ""))),
}


@pytest.mark.parametrize("name", VARIANTS)
def test_a_table_trains_like_its_rewritten_copy(tmp_path, name):
    own, rewritten = VARIANTS[name]
    files = imported(tmp_path / "own", own, own.partition("\n")[0].rpartition(",")[2])
    odd = json.loads(imported(tmp_path / "odd", ODD, "paid")["train/table.json"])
    schema, left_out = merge_schemas(
        {"a": odd, "b": odd, "c": json.loads(files["train/table.json"])}
    )
    assert left_out == {}
    copy = imported(tmp_path / "copy", rewritten, "paid", **AS_WORDS)
    model = model_for(schema, random_layers([schema.sizes[0], 4, schema.sizes[1]], 5))
    one, two = (run(Job(model, data, {"epochs": 2})) for data in (files, copy))
    assert one.code == 0, one.stderr
    assert one.files["update"] == two.files["update"]
    request = schema_for_devices(schema).encode()
    check = run(Job(request, files, argv=["check"], input="schema"))
    assert json.loads(check.files["table"])["fits"], check.files
    options = ReadOptions(headings=frozenset(HEADER.split(",")))
    [(_, inputs)], [(_, expected)] = (
        encode_table(tmp_path / folder / "t.csv", schema, options)[1] for folder in ("own", "copy")
    )
    assert inputs == expected


def test_a_recorded_schema_keeps_its_reconciliation():
    schema = schema_from_json(text := RECORDED.read_text().strip())
    assert [(c.is_optional, c.yes_no) for c in schema.inputs] == [(True, ()), (False, ("N", "Y"))]
    assert (schema.output.yes_no, schema.to_json()) == (("N", "Y"), text)


def test_a_recorded_schema_keeps_its_zero_one_columns():
    schema = schema_from_json(text := (RECORDED.parents[1] / "2/schema.json").read_text().strip())
    assert ([c.takes_zero_one for c in schema.inputs], schema.to_json()) == ([False, True], text)


def build(tmp_path, *tables):
    """Return the schema of two tables with N, U and Y and some others, and a model with it."""
    summaries = {
        str(n): json.loads(imported(tmp_path / str(n), text, "paid")["train/table.json"])
        for n, text in enumerate([ODD, ODD, *tables])
    }
    schema, _ = merge_schemas(summaries)
    return schema, model_for(schema, random_layers([schema.sizes[0], 4, schema.sizes[1]], 5))


def score(folder, model):
    return run_query(folder / "data", {"op": "scores", "bins": 50, "rows": "all"}, None, model)


@pytest.mark.parametrize("stray", ["2", "0.5", "-1"])
def test_one_row_does_not_decide_how_the_other_rows_are_read(tmp_path, stray):
    schema, model = build(tmp_path, table(secured="01"))
    files = imported(tmp_path / "own", table(secured="01", extra=f"1.5,{stray},east,Y\n"), "paid")
    copy = imported(tmp_path / "copy", table(extra="1.5,,east,Y\n"), "paid", **AS_WORDS)
    one, two = (run(Job(model, data, {"epochs": 2})) for data in (files, copy))
    assert one.files["update"] == two.files["update"]
    check = run(Job(schema_for_devices(schema).encode(), files, argv=["check"], input="schema"))
    assert json.loads(check.files["table"])["fits"]


@pytest.mark.parametrize(
    ("own", "rewritten"),
    [
        *VARIANTS.values(),
        (table(secured="12"), table(secured=("", ""))),
        (table(secured=("false", "true"), extra="1.5,U,east,Y\n"), table(extra="1.5,U,east,Y\n")),
    ],
    ids=[*VARIANTS, "1 and 2", "other words"],
)
def test_a_table_is_scored_like_its_rewritten_copy(tmp_path, own, rewritten):
    joins_later = ",U," in own
    _, model = build(tmp_path, table(secured=("no", "yes")), *([] if joins_later else [own]))
    imported(tmp_path / "own", own, own.partition("\n")[0].rpartition(",")[2])
    imported(tmp_path / "copy", rewritten, "paid", **AS_WORDS)
    one, two = (score(tmp_path / folder, model) for folder in ("own", "copy"))
    assert (one.code, two.code) == (0, 0), one.stderr + two.stderr
    assert (
        one.outputs["result"].split()[len(RESULT_HEADER) :]
        == (two.outputs["result"].split()[len(RESULT_HEADER) :])
    )


def test_numbers_that_training_rejects_are_not_scored(tmp_path):
    _, model = build(tmp_path, table(secured=("no", "yes")))
    files = imported(tmp_path / "own", table(secured="12"), "paid")
    for outcome in run(Job(model, files)), score(tmp_path / "own", model):
        assert "has numbers in column secured, where the model takes words" in outcome.stderr


@pytest.mark.parametrize("ones", [0, 1, 3, 7, 13, 20, 31, 38, 40])
@pytest.mark.parametrize("codes", ["01", "13"])
def test_rounded_statistics_tell_0_and_1_from_other_numbers(tmp_path, codes, ones):
    rows = "".join(f"{n}.5,{codes[n < ones]},east,{'NY'[n % 2]}\n" for n in range(40))
    summaries = {}
    for name, text in ("a", f"{HEADER}\n{rows}"), ("b", ODD):
        job = Job(
            b"", imported(tmp_path / name, text, "paid"), argv=TableQuery.ROUNDED_COLUMNS.split()
        )
        summaries[name] = json.loads(run(job).files["table"])
    reconciled = reconcile_summaries(summaries)
    if codes == "01":
        assert (reconciled.gaps, reconciled.assumed) == ([], {"secured": ["a"]})
    elif ones > 3:
        assert [gap.name for gap in reconciled.gaps] == ["secured"]
    else:  # Almost every value is 1, so the coding may be in doubt.
        assert reconciled.gaps or reconciled.assumed


@pytest.fixture
def build_securely(tmp_path, monkeypatch):
    """Return a function that builds the input `secured` from three guests' private answers."""

    def build_input(codings, protection, tell):
        devices = {
            name: imported(tmp_path / name, table(secured=coding, paid=("1.5", "4.5")), "paid")
            for name, coding in zip("abc", codings, strict=True)
        }

        def query_devices(_wire, query, *_rest, **_options):
            outcomes = {n: run(Job(b"", files, argv=query.split())) for n, files in devices.items()}
            answers = {name: json.loads(own.files["table"]) for name, own in outcomes.items()}
            return Mock(answers=answers, problems={}, refused=())

        def sum_statistics(_wire, _mount, _names, _timeout_s, request, _sum_of):
            jobs = (
                Job(request.encode(), files, argv=["moments"], input="schema")
                for files in devices.values()
            )
            vectors = [[*map(int, run(job).files["moments"].split())] for job in jobs]
            return " ".join(map(str, np.sum(vectors, axis=0)))

        monkeypatch.setattr(schema_builder, "query_devices", query_devices)
        monkeypatch.setattr(schema_builder, "sum_column_statistics", sum_statistics)
        monkeypatch.setattr(schema_builder, "list_retained", lambda *_: [])
        monkeypatch.setattr(schema_builder, "online_proplets", lambda *_: [])
        context = schema_builder.QueryContext(Mock(), 1, tell)
        builder = schema_builder.SchemaBuilder(context, "m", "table", protection)
        return builder.build([*devices], None)[0].inputs[1]

    return build_input


@pytest.mark.parametrize(
    ("codings", "has_noise", "kind", "warning"),
    [
        (["NY", "NY", "01"], False, "yes/no", ""),
        (["NY", "01", "11"], False, "yes/no", ""),
        (["NN", "NN", "00"], False, "yes/no", ""),
        (["01", "01", "01"], False, "number", ""),
        (["NY", "NY", "12"], False, "number", "has numbers other than 0 and 1"),
        (["NY", "01", ("-1", "1")], False, "number", "has numbers other than 0 and 1"),
        (["NY", "NY", ("0", "0.5")], False, "number", "has numbers other than 0 and 1"),
        (["NY", "NY", "01"], True, "number", "rounded statistics cannot confirm"),
        (["NY", "NY", "12"], True, "number", "rounded statistics cannot confirm"),
        (["NY", ("", ""), "01"], False, "number", "rounded statistics cannot confirm"),
    ],
)
def test_an_input_stays_yes_no_if_an_exact_secure_sum_has_only_0_and_1(
    build_securely, codings, has_noise, kind, warning
):
    """TABLE-090: any other mix of yes/no and numbers stays numeric, with a warning."""
    notes = []
    column = build_securely(codings, PrivacyProtection(3, has_noise), notes.append)
    warnings = [note for note in notes if note.startswith("warning: 'secured'")]
    assert (column.name, column.kind) == ("secured", kind)
    assert [warning in text for text in warnings] == [True] * bool(warning)
