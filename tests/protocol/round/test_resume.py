"""The participants and quorum with which an experiment resumes."""

import pytest
from roost.protocol.round.messages import MAX_PARTICIPANTS, ExperimentResume, ExperimentStart
from roost.protocol.round.planning.resume import advise_resume, apply_resume, find_needed_devices
from roost.wire.refusal import RejectedError

AB = {"participants": ("a", "b")}
BY_LABEL = {"participants": (), "among": {}, "at_least": 3, "k_of_n": MAX_PARTICIPANTS}


def request(**fields):
    base = {"experiment_id": "e", "rounds": 3, "model_uri": "fl/models/m_v0", "k_of_n": 4}
    devices = {"participants": tuple("abcd"), "task_wasm_image": "program:p"}
    return ExperimentStart(**{**base, **devices, **fields})


@pytest.mark.parametrize(
    ("before", "options", "expected"),
    [
        ({}, {}, {"k_of_n": 4}),
        ({}, AB, {"k_of_n": 2}),
        ({}, {"participants": tuple("abcde")}, {"k_of_n": 5}),
        ({"k_of_n": 3}, {"participants": tuple("abcde")}, {"k_of_n": 3}),
        ({"k_of_n": 3, "min_updates": 3}, AB, {"k_of_n": 2, "min_updates": 2}),
        (
            {"k_of_n": 3, "participants_per_round": 3},
            AB,
            {"k_of_n": 2, "participants_per_round": 2},
        ),
        ({}, {"participants_per_round": 2}, {"k_of_n": 2}),
        ({}, {"at_least": 2}, {"k_of_n": MAX_PARTICIPANTS, "at_least": 2}),
        ({"at_least": 3}, {"k_of_n": 2}, {"k_of_n": 2, "at_least": 2}),
        (BY_LABEL, AB, {"among": None, "at_least": 2, "k_of_n": MAX_PARTICIPANTS}),
        ({}, {"among": {}, "at_least": 2}, {"participants": (), "k_of_n": MAX_PARTICIPANTS}),
        ({"reserve": ("x", "y")}, {"participants": ("x",)}, {"reserve": ("y",)}),
        ({"reserve": ("x",), "reserve_after_s": 5}, {"reserve": ()}, {"reserve_after_s": None}),
        ({"sum_of": 4}, AB, {"sum_of": 4}),
    ],
    ids=str,
)
def test_omitted_counts_follow_the_new_devices(before, options, expected):
    """EXP-086."""
    after = apply_resume(request(**before), ExperimentResume(v=2, **options))
    assert {name: getattr(after, name) for name in expected} == expected


def test_selection_needs_the_version_that_earlier_coordinators_reject():
    """EXP-086."""
    with pytest.raises(RejectedError, match='k_of_n requires "v": 2'):
        ExperimentResume.decode(b'{"k_of_n": 2}')


def test_reserve_alone_does_not_continue_an_experiment():
    """EXP-087."""
    standby = request(participants=("a",), k_of_n=1, reserve=("x",))
    assert find_needed_devices(standby, {"a"}) == ["a"]
    assert find_needed_devices(request(reserve=("x",)), {"a"}) == []


def test_advice_for_many_devices_lowers_the_quorum_instead_of_naming_them():
    many = request(participants=tuple(f"d{number}" for number in range(30)), k_of_n=30)
    assert advise_resume(many, {"d0"}) == "continue with `roost experiment resume e -k 29`"
