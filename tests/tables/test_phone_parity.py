"""The phone page reads tables and typed rows as Python does, or refuses them."""

import json
import random
import re
import shutil
import subprocess
from collections import Counter
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from roost.client.tabular.model_builder import model_from_schema
from roost.modeling.inference import predict_one
from roost.protocol.round.formats.model import encode_model
from roost.tables import import_table
from roost.tables.dictionary.table_schema import parse_table_schema
from roost.tables.model_dictionary import columns_from_dictionary
from roost.wire.notes import format_note

from tests.support.waiting import DEADLINE_S
from tests.tables.fixture_recorder import FIXTURES
from tests.tables.test_vectors import assert_matches_case

pytestmark = pytest.mark.skipif(not shutil.which("node"), reason="SKIPPED LOUDLY: needs node")

RUNNER = Path(__file__).parents[2] / "web/phone/tools/import_tables.js"
SHARED_PARTS = [
    r"^(.* may mark a missing value)",
    r"^(.* is treated as .* in column '[^']*')",
    r"^(several rows share a value in) (?:column )?('[^']*')",
    r"^(the file is not utf-8)",
    r"^(the last row) ",
    r"^(lines \d+ to \d+) ",
    r"(\d+) rows? (without) (?:a )?('[^']*')",
    r"('[^']*') (?:looks garbled|contains a corrupt)",
    r"^(?:warning: )?(.*?)\.?$",
]
"""Patterns for the parts of a notice that must agree. The page's advice names no options."""
PAGE_ONLY = re.compile(r"The category names|Skipped the text|Empty columns|Column \d+ .* excluded")
"""Notices of facts that the command prints in its summary instead."""

SEXES = [{"value": 1, "label": "male"}, {"value": 2, "label": "female"}]
DICTIONARY = parse_table_schema({"missingValues": ["999", "UNK"], "fields": [
    {"name": "age", "type": "number", "constraints": {"minimum": 18.3, "maximum": 90.3}},
    {"name": "seen", "type": "date",
     "constraints": {"minimum": "2020-01-01", "maximum": "2025-12-31"}},
    {"name": "sex", "categories": SEXES},
    {"name": "smokes", "type": "boolean", "trueValues": ["1"], "falseValues": ["2"]},
    {"name": "died", "type": "boolean"},
]})  # fmt: skip
COLUMNS = columns_from_dictionary(DICTIONARY, "died")
MODEL = model_from_schema(COLUMNS.schema(), [8], 0, dictionary=DICTIONARY)
HEADER = "age,seen,sex,smokes,died\n"
CODED = HEADER + "18.3,2021-03-04,1,2,no\n999,2025-12-31,2,1,yes\n90.3,2020-01-01,999,2,no\n"
HARMONIZED = (
    HEADER + "18.3,2021-03-04,male,no,no\n,2025-12-31,female,yes,yes\n90.3,2020-01-01,,no,no\n"
)


@pytest.fixture(autouse=True)
def _skip_fsync(monkeypatch):
    """Keep hundreds of small imports from waiting for the disk."""
    monkeypatch.setattr("os.fsync", lambda _: None)


def run_page(requests, model=None):
    shared = {"model": encode_model(model).decode("latin-1")} if model else {}
    text = json.dumps([{"label": "died", **shared, **request} for request in requests])
    return json.loads(
        subprocess.check_output(
            [shutil.which("node"), RUNNER], input=text.encode(), timeout=DEADLINE_S
        )
    )


def shared_parts(notices):
    texts = (re.sub("[\u2018\u2019]", "'", notice).lower() for notice in notices)
    return sorted(
        next(m.groups() for p in SHARED_PARTS if (m := re.search(p, t, re.DOTALL))) for t in texts
    )


def compare_imports(folder, tables):
    """Assert that Python agrees on each table that the page imports, and count the outcomes."""
    results = run_page({"label": label, "text": text} for label, text in tables)
    for number, ((label, text), page) in enumerate(zip(tables, results, strict=True)):
        if "x" not in page:
            continue
        (folder / "t.csv").write_bytes(text.encode("latin-1"))
        table = import_table(folder / "t.csv", folder / str(number), label)
        x = np.array(page["x"], float).reshape(-1, page["features"])
        assert_matches_case(page | {"inputs": page["columns"], "x": x}, folder / str(number))
        notes = (note for note in page["notes"] if not PAGE_ONLY.match(note))
        assert shared_parts(notes) == shared_parts(
            format_note(note.level, note.text) for note in table.notes
        ), text
    return Counter("same" if "x" in page else next(iter(page)) for page in results)


def test_recorded_fixtures_give_the_same_values_and_notices_or_are_refused(tmp_path):
    """DICT-043."""
    tables = [json.loads(line)[1:] for line in FIXTURES.read_text().splitlines()]
    assert compare_imports(tmp_path, tables) == {"same": 245, "asks": 192, "refused": 48}


def test_likely_missing_value_codes_are_reported(tmp_path):
    rng = random.Random(0)
    columns = [[20 + n / 10 for n in range(30)] + [-9999] * 3]
    for _ in range(60):
        low, width = rng.choice([0, 1, 40]), rng.choice([1, 4, 30])
        codes = rng.sample([-999, -1, 0, 9, 98, 99, 500], rng.randint(1, 2)) * rng.choice([1, 12])
        columns.append([low + rng.randint(0, width) for _ in range(40)] + codes)
    texts = ["temp,kind\n" + "".join(f"{v},{rng.choice('ab')}\n" for v in c) for c in columns]
    assert compare_imports(tmp_path, [("kind", text) for text in texts]) == {"same": len(texts)}
    assert run_page([{"label": "kind", "text": texts[0]}])[0]["notes"][0].startswith("-9999 in")


@pytest.mark.parametrize("source", ["dictionary", "sample", "scale"])
def test_typed_rows_get_the_same_predictions_and_warnings(source):
    """DICT-043."""
    model = MODEL if source == "dictionary" else model_from_schema(COLUMNS.schema(), [8], 0)
    if source == "sample":
        sample = replace(COLUMNS, features=(replace(COLUMNS.features[0], bounds=(0, 700)),))
        model = replace(model, metadata={**model.metadata, "columns": sample.to_json()})
    ages = ["18.3", "90.3", "91", "612", "999", "-9999", "NA", ""]
    rows = [[age, seen, "female", "no"] for age in ages for seen in ("2025-12-31", "1925-06-01")]
    for row, page in zip(rows, run_page([{"row": row} for row in rows], model), strict=True):
        notes = []
        expected = predict_one(model, dict(zip(HEADER.split(","), row, strict=False)), notes)
        assert page["confidence"] == pytest.approx(expected.probabilities[page["text"]], abs=1e-4)
        assert shared_parts(page["notes"]) == shared_parts(map(str, notes))


def test_a_table_is_read_with_the_codes_of_the_model():
    """DICT-043."""
    [expected] = run_page([{"text": HARMONIZED}])
    texts = [CODED, CODED.replace("999", "UNK"), CODED.replace("999", "999.0"), HARMONIZED]
    for page in run_page([{"text": text} for text in texts], MODEL):
        assert page | {"notes": []} == expected | {"notes": []}


def test_differences_from_the_model_are_reported():
    """DICT-043."""
    texts = {
        "is 612 in row 1 .1 of 3 rows": CODED.replace("18.3", "612"),
        "no column .age.": CODED.replace("age", "Alter"),
        "takes categories.*1 = male": CODED.replace("31,2", "31,0"),
        "takes yes or no": CODED.replace("2,1,yes", "2,0,yes"),
        "does not know .other.": HARMONIZED.replace("female", "other"),
        "the class .maybe.": CODED.replace("yes", "maybe"),
    }
    requests = [{"text": CODED, "isModelLate": True}, *({"text": text} for text in texts.values())]
    late, *pages = run_page(requests, MODEL)
    assert ["again" in warning for warning in late["warnings"]] == [True] * 3
    for pattern, page in zip(texts, pages, strict=True):
        [warning] = page["warnings"]
        assert re.search(pattern, warning)
