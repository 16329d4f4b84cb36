"""A training request compares its model's categories with the data dictionary (DICT-016)."""

from dataclasses import replace
from unittest.mock import Mock

import pytest
from roost.client import experiment_control
from roost.client.errors import NotFound, RoostError, UsageError
from roost.client.requests.draft import Draft
from roost.client.requests.privacy_notices import disclosure_notices
from roost.client.tabular import dictionary_check, model_builder
from roost.protocol.task.presence import Presence
from roost.tables.dictionary.importer import conformance_tag
from roost.tables.dictionary.table_schema import parse_table_schema
from roost.tables.public_columns import DataDictionary, PublicColumn
from roost.tables.schemas.schema import InputColumn, OutputColumn, Schema, SchemaSource

from tests.support.partial_requests import partial_request

FIELDS = [
    {"name": "sex", "categories": ["Female", "Male"]},
    {"name": "age", "type": "number", "unit": "years"},
    {"name": "y", "type": "number"},
]
STUDY = replace(parse_table_schema({"fields": FIELDS}), reference="trial@0")
TAG = conformance_tag(STUDY)
AGE = InputColumn("age")


@pytest.fixture
def prepare(monkeypatch):
    monkeypatch.setattr(dictionary_check, "fetch_dictionary", Mock(return_value=STUDY))

    def prepare_request(*words, tags=(TAG,), age=AGE, label="y"):
        column = InputColumn("sex", "words" if words else "yes/no", words=words)
        metadata = {"schema": Schema((column, age), OutputColumn(label)).to_json()}
        presences = [
            Presence.model_construct(proplet_id="a", mounts=("t",), mount_tags={"t": tag})
            for tag in tags
        ]
        monkeypatch.setattr(model_builder, "list_retained", Mock(return_value=presences))
        monkeypatch.setattr(model_builder, "model_index", Mock())
        monkeypatch.setattr(model_builder, "check_guest_can_train", Mock(return_value=None))
        header = Mock(metadata=metadata)
        monkeypatch.setattr("roost.client.requests.draft.fetch_header", Mock(return_value=header))
        notes = []
        request = {"model_uri": "fl/models/t_v0", "participants": ["a"], "data": "t"}
        model_builder.select_table_model(
            Draft.of(Mock(tell=notes.append), partial_request(request)), "t"
        )
        return "\n".join(notes[1:])

    return prepare_request


def test_a_model_that_would_ignore_a_column_is_rejected(prepare):
    with pytest.raises(UsageError, match="'F', 'M' in 'sex', but trial@0 has 'Female', 'Male'"):
        prepare("F", "M")


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"age": InputColumn("age (y)")}, "needs the column 'age (y)', but trial@0 has 'sex', "),
        ({"label": "died"}, "needs the column 'died'"),
        ({"age": replace(AGE, unit="days")}, "'age' in days, but trial@0 has years"),
        ({"age": InputColumn("age", "words", words=("old",))}, "trial@0 has the type number"),
        ({"age": InputColumn("sex")}, "--words 'sex'"),
    ],
)
def test_a_model_that_no_table_fits_is_rejected(prepare, change, message):
    with pytest.raises(UsageError) as failure:
        prepare("Female", "Male", **change)
    assert message in str(failure.value)
    assert message in prepare("Female", "Male", tags=(TAG, ""), **change)


def test_other_differences_are_reported(prepare):
    assert "lacks the categories 'Male' of 'sex'" in prepare("Female")
    assert prepare("Female", "Male", age=replace(AGE, unit="years")) == ""
    assert "'F', 'M' in 'sex'" in prepare("F", "M", tags=(TAG, ""))
    assert prepare("female", "male") == ""


@pytest.mark.parametrize(("architecture", "is_warned"), [("mlp", True), ("trees", False)])
def test_a_resume_warns_of_categories_that_the_model_cannot_gain(
    monkeypatch, architecture, is_warned
):
    device = Presence.model_construct(proplet_id="a", mounts=("t",), mount_tags={"t": TAG})
    request = Mock(among=None, participants=["a"], model_uri="fl/models/t_v0")
    monkeypatch.setattr(dictionary_check, "fetch_dictionary", Mock(return_value=STUDY))
    for name, value in {
        "_read_state": Mock(),
        "stored_request": request,
        "dataset_name": "t",
        "prepare_resume": Mock(),
        "get_retained": None,
        "find_base_version": None,
        "list_labeled_presences": [device],
        "find_newest_trusted_version": Mock(architecture=architecture),
        "model_schema": Schema(
            (InputColumn("sex", "words", words=("Female",)),), OutputColumn("y")
        ),
    }.items():
        monkeypatch.setattr(experiment_control, name, Mock(return_value=value))
    monkeypatch.setattr(
        experiment_control.ExperimentState, "decode", lambda _: Mock(last_resume=None)
    )
    notes = []
    experiment_control.resume_experiment(Mock(), "e", 2, None, 1, tell=notes.append)
    assert ["lacks the categories 'Male' of 'sex'" in note for note in notes] == [True] * is_warned


def test_an_unavailable_dictionary_does_not_prevent_training(prepare):
    assert prepare("F", "M", tags=("trial@0 (replaced)",)) == ""
    dictionary_check.fetch_dictionary.side_effect = NotFound("deleted")
    assert prepare("F", "M") == ""


@pytest.mark.parametrize("source", SchemaSource)
def test_a_private_request_shows_categories_that_came_from_a_sample(source):
    schema = Schema((InputColumn("sex", "words", words=("F", "M")),), OutputColumn("y"), source)
    notices = "\n".join(
        disclosure_notices(partial_request({"update_type": "sum", "sum_of": 3}), schema)
    )
    assert ("'sex' ('F', 'M')" in notices) == (source is SchemaSource.PUBLIC)


def test_a_request_with_noise_states_that_other_spellings_go_undetected():
    column = InputColumn("sex", "words", words=("F", "M"))
    schema = Schema((column,), OutputColumn("y"), SchemaSource.PUBLIC)
    assert "cannot detect" in disclosure_notices(partial_request({"epsilon": 3}), schema)[-1]


@pytest.mark.usefixtures("prepare")
@pytest.mark.parametrize(("other", "expected"), [(TAG, True), ("", False)])
def test_categories_are_shared_only_if_all_tables_have_the_dictionary(other, expected):
    presences = [Mock(mounts=("t",), mount_tags={"t": tag}) for tag in (TAG, other)]
    assert bool(dictionary_check.fetch_shared_dictionary(Mock(), presences, "t", 1)) == expected


@pytest.mark.parametrize(("levels", "is_shared"), [(("z", "a", "new"), True), (("z", "b"), False)])
def test_version_with_added_categories_keeps_the_reference_levels(monkeypatch, levels, is_shared):
    """DICT-045."""
    versions = {
        f"t@{n}": replace(
            parse_table_schema({"fields": [{"name": "arm", "categories": [*names]}]}),
            reference=f"t@{n}",
        )
        for n, names in enumerate([("z", "a"), levels])
    }
    presences = [
        Mock(mounts=("t",), mount_tags={"t": conformance_tag(d)}) for d in versions.values()
    ]
    monkeypatch.setattr(dictionary_check, "fetch_dictionary", lambda _, name, __: versions[name])
    shared = dictionary_check.fetch_shared_dictionary(Mock(), presences, "t", 1)
    assert shared == (versions["t@1"] if is_shared else None)


def test_criteria_that_an_earlier_release_ignored_are_reported(monkeypatch):
    """DICT-018."""
    study = DataDictionary((PublicColumn("age", "number"),), reference="trial@0")
    presences = [Mock(mounts=("t",), mount_tags={"t": conformance_tag(study)})]
    published = replace(study, eligibility="age < 85")
    monkeypatch.setattr(dictionary_check, "fetch_dictionary", lambda *_: published)
    with pytest.raises(RoostError, match="imported without the eligibility criteria"):
        dictionary_check.fetch_shared_dictionary(Mock(), presences, "t", 1)
