"""`roost data import --dictionary`: checks, mappings and the policy."""

import io
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
from roost.client.tabular.dictionaries import describe_conformance
from roost.proplet.adapters.data.mounts import find_mounts, read_tags
from roost.protocol.task.presence import Presence
from roost.site.device.mount_rules import read_rules
from roost.wire.notes import WARNING

DATA, RULES = Path("data"), Path("data/mounts.toml")
COMMAND = ("data", "import", "export.csv", "--dictionary", "trial.json", "--data-dir", "data")
DIED = {"name": "died", "type": "boolean"}
SEEN = {"name": "seen", "type": "date"}
WEIGHT = {"name": "weight", "type": "number", "unit": "kg", "constraints": {"maximum": 250}}
ARM = {"name": "arm", "categories": [{"value": 1, "label": "None"}, {"value": 2, "label": "drug"}]}


@pytest.fixture
def load(roost):
    def run(field, cells, *options, policy=None):
        """Import a heading and its cells, separated by `|`, beside a column that conforms."""
        fields = [field, {"name": "visit", "type": "integer"}]
        Path("trial.json").write_text(json.dumps({"fields": fields, "roost:policy": policy or {}}))
        rows = (f"{cell},{n or 'visit'}\n" for n, cell in enumerate(cells.split("|")))
        Path("export.csv").write_text("".join(rows), "utf-8")
        return roost(*COMMAND, "--replace", *options)

    return run


def stored():
    """Return the values of the first stored column, with None for missing ones."""
    words = json.loads((DATA / "trial/analysis.json").read_text())["columns"][0].get("words")
    values = np.load(DATA / "trial/analysis.npy")[:, 0]
    return [None if np.isnan(v) else words[int(v)] if words else v for v in values]


@pytest.mark.parametrize(
    ("field", "cells", "question", "answers", "expected"),
    [
        (DIED, "died|1|2", "died:1=VALUE", "--recode died:1=no --recode died:2=yes", [0, 1]),
        (ARM, "arm|0|1", "arm:1=", "--recode arm:0=None --recode arm:1=drug", ["None", "drug"]),
        (DIED, "died|no|deceased", "died:deceased", "--recode died:deceased=yes", [0, 1]),
        (DIED, "died|F|M", "died:F=", "--recode died:F=yes --recode died:M=no", [1, 0]),
        (DIED, "tot|no|yes", "--rename COLUMN=died", "--rename tot=died", [0, 1]),
        (SEEN, "seen|01/02/1970|02/01/1970", "--dates day or", "--dates day", [31, 1]),
        (WEIGHT, "weight|100|", "states no unit", "--unit weight=lb", [45.359237, None]),
        (WEIGHT, "weight (jin)|100|120", "cannot convert", "--factor weight=1/2", [50, 60]),
        (WEIGHT, "weight_kg|70|999.0", "above the maximum", "--missing 999", [70, None]),
    ],
)
def test_an_ambiguity_is_asked_once(load, field, cells, question, answers, expected):
    """DICT-012, DICT-013."""
    assert question in load(field, cells, "--yes").err
    assert not list(DATA.iterdir())
    assert load(field, cells, "--yes", *answers.split()).code == 0
    assert stored() == expected
    assert load(field, cells).code == 0
    assert stored() == expected


@pytest.mark.parametrize(
    ("field", "first", "cells", "expected"),
    [
        (DIED, "died|no|yes", "DIED|yes|no", [1, 0]),
        (DIED, "died|no|yes", "died|TRUE|0|NA", [1, 0, None]),
        (ARM, "arm|None|drug", "arm|2.0|1|Drug", ["drug", "None", "drug"]),
        (SEEN, "seen|1970-01-01|", "seen|01/13/1970|02/01/1970", [12, 31]),
        (WEIGHT, "weight|70 kg|", "weight|100 lb|70 kg", [45.359237, 70]),
    ],
)
def test_a_proposal_needs_confirmation(load, field, first, cells, expected):
    """DICT-011."""
    load(field, first, "--yes")
    before = stored()
    assert "Proposed mapping" in load(field, cells).err
    assert stored() == before
    load(field, cells, "--yes")
    assert stored() == expected


@pytest.mark.parametrize(("reply", "is_imported"), [("y\n", True), ("\n", False)])
def test_a_terminal_prompts_for_consent(load, monkeypatch, reply, is_imported):
    monkeypatch.setattr(sys, "stdin", io.StringIO(reply))
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)
    assert "Proposed policy" in load(DIED, "died|no|yes").err
    assert bool(find_mounts(DATA)) == RULES.exists() == is_imported


def test_a_column_can_have_the_other_decimal_separator(load):
    """DICT-011. REDCap exports calculated fields with a point beside fields with a comma."""
    outcome = load(WEIGHT, "weight_kg|70.5|80|0.25", "--decimal", ",", "--yes")
    assert "weight: read '.' as the decimal separator" in outcome.err
    assert stored() == [70.5, 80, 0.25]
    for cells in ('weight_kg|70.5|"80,5"', "weight_kg|70.5|1.234"):
        assert "'70.5' is not a number" in load(WEIGHT, cells, "--decimal", ",", "--yes").err


def test_a_new_numeric_code_puts_the_confirmed_ones_in_doubt(load):
    load(DIED, "died|0|1", "--yes")
    assert "died:1=VALUE" in load(DIED, "died|1|2", "--recode", "died:2=yes", "--yes").err


def test_a_changed_definition_discards_a_conversion_but_not_an_exclusion(load):
    load(WEIGHT, "weight|70|80", "--unit", "weight=kg", "--yes")
    assert "states no unit" in load(WEIGHT | {"unit": "lb"}, "weight|70|80", "--yes").err
    load(WEIGHT, "weight|70|80", "--leave-out", "weight")
    assert load(WEIGHT | {"unit": "lb"}, "weight|70 lb|80 lb", "--yes").code == 0
    assert stored() == [1, 2]


def test_a_column_that_a_new_version_adds_needs_confirmation(load):
    load(ARM, "arm|None|drug", "--yes")
    assert "died: use the column 'died'" in load(DIED, "died|no|yes").err
    assert stored() == ["None", "drug"]


def test_mismatches_have_their_lines(load):
    """DICT-010."""
    [error] = load(WEIGHT, 'weight (lb)|300|"600\n"|\nheavy|150', "--yes", "--json").json
    assert [(m["line"], m["value"]) for m in error["mismatches"]] == [(3, "600"), (6, "heavy")]
    assert not list(DATA.iterdir())


def test_a_plain_import_from_standard_input_ends_conformance(load, roost, monkeypatch):
    """DICT-014, DICT-015."""

    def presence(name):
        tags = read_tags(find_mounts(DATA))
        return Presence.model_construct(proplet_id=name, mounts=("trial",), mount_tags=tags)

    assert load(DIED, "died|no|yes", "--yes", "--label", "died").code == 0
    conforming = presence("a")
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(b"x,y\n5,1\n7,2\n")))
    roost("data", "import", "-", "--dataset", "trial", "--data-dir", DATA, "--replace")
    assert stored() == [5, 7]
    assert describe_conformance([presence("b")], "trial") == []
    [note] = describe_conformance([conforming, presence("b")], "trial")
    assert note.level == WARNING
    assert "on a; none on b" in note.text


def test_a_tag_is_ignored_after_an_earlier_release_replaces_the_table(load):
    load(DIED, "died|no|yes", "--yes")
    assert read_tags(find_mounts(DATA))
    later = (DATA / "trial/.roost-tag").stat().st_mtime + 1
    os.utime(DATA / "trial/analysis.json", (later, later))
    assert not read_tags(find_mounts(DATA))


def test_a_dictionary_cannot_name_partners_or_change_a_policy(load):
    """DICT-021."""
    arguments = (DIED, "died|no|yes", "--yes")
    assert "cannot propose 'partners'" in load(*arguments, policy={"partners": []}).err
    assert "invalid min_subset" in load(*arguments, policy={"min_subset": 0}).err
    load(*arguments, policy={"min_subset": 20, "requesters": ["alice"]})
    assert "Unchanged policy" in load(*arguments, policy={"min_subset": 1}).err
    [grant] = read_rules(RULES)
    assert (grant.settings, grant.requesters) == ({"min_count": 5, "min_subset": 20}, ("alice",))


def test_an_import_that_is_killed_when_its_folder_appears_has_stored_the_policy(load):
    """DICT-020."""
    load(DIED, "died|no|yes")
    script = """
import os, sys
from roost.cli.app import main
sys.addaudithook(lambda name, _: name != "os.kill" and os.path.isdir("data/trial")
                 and os.kill(os.getpid(), 9))
main(sys.argv[1:])
"""
    killed = subprocess.run([sys.executable, "-c", script, *COMMAND, "--yes"], check=False)
    assert killed.returncode == -signal.SIGKILL
    assert list(find_mounts(DATA)) == [grant.mount for grant in read_rules(RULES)] == ["trial"]
    assert load(DIED, "died|no|yes").code == 0


def test_the_century_is_asked_and_then_stored(load):
    assert "could be in 1968 or 2068" in load(SEEN, "seen|17-Mar-68", "--yes").err
    assert load(SEEN, "seen|17-Mar-68", "--yes", "--century", "seen=1930").code == 0
    assert load(SEEN, "seen|18-Mar-68").code == 0
    assert stored() == [-654]


def test_the_end_of_the_studys_own_name_is_not_a_unit(load):
    left = {"name": "volume_l", "type": "number", "unit": "mL"}
    assert "states no unit" in load(left, "volume_l|187", "--yes").err
    assert load(left, "volume_l|187", "--yes", "--unit", "volume_l=mL").code == 0
    assert stored() == [187]


def test_the_owners_unit_overrides_the_heading_in_later_imports_too(load):
    for options in (("--yes", "--unit", "weight=kg"), ()):
        assert "overrides the file's unit, lb" in load(WEIGHT, "weight (lb)|70", *options).err
        assert stored() == [70]


def test_a_unit_that_differs_from_the_titles_is_asked(load, roost):
    alt = {"name": "alt", "type": "number", "title": "ALT (U/L)"}
    assert "cannot convert µkat/L to U/L" in load(alt, "ALT (µkat/L)|0.5", "--yes").err
    assert load(alt, "ALT (µkat/L)|0.5", "--yes", "--factor", "alt=60").code == 0
    again = ("export.csv", "--dataset", "trial", "--data-dir", DATA, "--replace")
    assert "conforms" in roost("data", "import", *again).err
    assert stored() == [30]


def test_the_dictionarys_own_codes_are_not_proposed(load):
    assert "Proposed mapping" not in load(ARM, "arm|1|2", "--yes").err


def test_a_unit_that_cannot_be_compared_is_reported(load):
    result = load({"name": "alt", "type": "number"}, "ALT (µkat/L)|0.5", "--yes")
    assert "values in µkat/L are not converted" in result.err


@pytest.mark.parametrize("kind", ["number", "integer"])
def test_a_label_has_the_dictionarys_type_unless_the_mapping_has_another(load, kind):
    """DICT-013."""

    def import_label(*options):
        cells = "|".join(["pay", *[str(7 * n * n) for n in range(30)] * 10])
        outcome = load({"name": "pay", "type": kind}, cells, "--label", "pay", "--yes", *options)
        return json.loads((DATA / "trial/table.json").read_text())["output"]["kind"], outcome.err

    assert import_label()[0] == "number"
    assert import_label("--predict", "classes")[0] == "classes"
    label_type, notes = import_label()
    assert (label_type, "override with --replace --predict number" in notes) == ("classes", True)
    assert import_label("--predict", "number")[0] == "number"


def test_a_few_whole_numbers_stay_classes_with_a_warning(load):
    """DICT-013. Released programs import a 0/1 label that is declared as an integer."""
    outcome = load({"name": "y", "type": "integer"}, "y" + "|0|1" * 10, "--label", "y", "--yes")
    assert json.loads((DATA / "trial/table.json").read_text())["output"]["kind"] == "classes"
    assert "--replace --predict number" in outcome.err


def test_a_column_that_is_included_again_is_not_reported_as_left_out(load):
    load(WEIGHT, "Weight|70|80", "--leave-out", "weight")
    result = load(
        WEIGHT, "Weight|70|80", "--rename", "Weight=weight", "--unit", "weight=kg", "--yes"
    )
    assert stored() == [70, 80]
    assert "as requested" not in result.out + result.err
