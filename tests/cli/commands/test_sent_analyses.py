"""`roost data sent` describes the queries that a device ran (DICT-023)."""

import json

import pytest
from roost.client_wasm import stats_guest_digest
from roost.proplet.adapters.logs.egress_log import EgressLog, EgressRecord
from roost.proplet.adapters.logs.input_summary import summarize_inputs
from roost.protocol.task.request import TaskInput


@pytest.fixture
def sent(roost, state):
    def run(*queries, options=(), users=("alice", "alice")):
        folder = state.proplet("p1") / "state"
        folder.mkdir(parents=True, exist_ok=True)
        log = EgressLog(folder, lambda: 1.0)
        for number, (query, user) in enumerate(zip(queries, users, strict=False)):
            text = json.dumps({"v": 1, "data": "trial", "op": "moments", **query})
            log.add(EgressRecord(
                "part of a sum", f"describe-0101-120000-0a1b2c3d-{number}:p1", stats_guest_digest(),
                "t", requested_by=user,
                inputs=summarize_inputs([TaskInput(name="query", text=text)]),
            ))  # fmt: skip
        log.stop()
        return roost("data", "sent", "--state", state.root, *options).out.splitlines()

    return run


def test_one_line_covers_every_query_whatever_the_analysis_is_called(sent):
    cox = {
        "op": "cox", "time": "days", "event": {"column": "died"}, "entry": "start",
        "terms": [{"factors": [{"column": "crp", "transform": "log"}], "center": 2, "scale": 3}],
        "where": [{"any": [{"column": "hiv", "op": "==", "value": "a\nb"}]}],
        "novel": {"column": "ward", "edges": list(range(99))},
    }  # fmt: skip
    [line] = sent({"terms": [{"column": "age"}]}, cox)
    assert "columns: age, crp, days, died, hiv, start, ward;" in line
    assert "filter: all rows | ((hiv == 'a\\nb'));" in line
    assert "cox(Surv(days, died) ~ log(crp), entry=start, novel=ward{edges=['99 numbers" in line
    assert len(sent(options=["--all"])) == len(sent(options=["--json"])) == 2


def test_a_derived_column_is_shown_by_its_definition_instead_of_its_name(sent):
    derived = [
        {"name": "x", "op": "^", "args": ["height", 2]},
        {"name": "age", "op": "/", "args": ["weight", "x"]},
    ]
    [line] = sent({"derived": derived, "terms": [{"column": "age"}]})
    assert "columns: height, weight;" in line
    assert "terms=[(weight / (height ^ 2))]" in line


def test_nested_definitions_do_not_grow_exponentially(sent):
    derived = [{"name": f"x{n + 1}", "op": "+", "args": [f"x{n}"] * 2} for n in range(60)]
    [line] = sent({"derived": derived, "terms": [{"column": "x60"}]})
    assert len(line) < 10_000


def test_users_who_share_an_id_are_not_merged(sent):
    assert len(sent({}, {}, users=("alice", "bob"))) == 2


def test_a_query_that_is_too_large_to_record_is_flagged(sent):
    [line] = sent({"optional": ["x" * 40_000]})
    assert "warning: a query was not recorded" in line


def test_a_name_that_was_only_looked_up_is_not_listed_as_a_column(sent):
    lookup = {"op": "discover", "levels": False, "columns": ["end - start"]}
    [line] = sent(lookup, {"op": "discover", "levels": True, "columns": ["end", "start"]})
    assert "columns: end, start;" in line
    assert "discover(columns=['end - start'])" in line


def test_a_long_fit_shows_one_formula_and_every_column(sent):
    fits = ({"op": "glm", "response": "y", "terms": [{"column": f"x{n}"}]} for n in range(30))
    [line] = sent(*fits, users=["alice"] * 30)
    assert "formula: glm(y ~ x0); computed: 29 glm (see --json)" in line
    assert "x29" in line
