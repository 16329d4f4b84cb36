"""The consent that a request needs, and a device's progress with it (EXP-110)."""

import pytest
from roost.chassis.installed_purposes import load_purposes
from roost.client_wasm.images import statistics_images, training_images
from roost.protocol.round.messages import ExperimentStart, RoundStart, UpdateType
from roost.protocol.round.model_types.tree_terms import extract_owner_terms, find_tree_refusal
from roost.protocol.round.planning import consents
from roost.protocol.round.planning.approvals import READY, RECEIVING
from roost.protocol.round.planning.consents import assess_consent, list_unasked
from roost.protocol.task.presence import PresenceStatus

from tests.support.consents import (
    APPROVE,
    OWN_DIGEST,
    OWN_GUEST,
    STATISTICS_READER,
    default_device,
    with_approval,
    with_status,
)

OWN = f"sha256:{OWN_DIGEST}"
TRAINING, STATISTICS = training_images()[0], statistics_images()[0]
TREES = {"architecture": "trees", "histogram_image": STATISTICS}
OWN_TERMS = {
    "default_terms": None,
    "readers": {"train": {STATISTICS_READER: 3}},
    "purposes": {"train": {"statistics": 1}},
}


def experiment(**fields):
    usual = {"task_wasm_image": TRAINING, "participants": ("a", "b", "c"), "k_of_n": 3}
    return ExperimentStart(
        experiment_id="e", rounds=1, model_uri="fl/models/m_v0", **usual | fields
    )


def needs(device="a", **fields):
    return consents.list_training_needs(experiment(**fields), device, load_purposes())


def asked(device, **fields):
    unasked = list_unasked(extract_owner_terms(device), needs(device.proplet_id, **fields))
    return [(need.request.subject, need.request.sum_of) for need in unasked]


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({}, []),
        ({"update_type": UpdateType.SUM}, []),
        ({"task_wasm_image": "program:train"}, []),
        ({"task_wasm_image": f"program:train {OWN_GUEST}"}, []),
        ({"task_wasm_image": f"program:other {OWN_GUEST}"}, [(OWN, None)]),
        ({"task_wasm_image": OWN_GUEST, "hyperparams": {"dataset": "absent"}}, []),
        ({"task_wasm_image": OWN_GUEST, "hyperparams": {"dataset": "no name"}}, []),
        ({"task_wasm_image": OWN_GUEST, "hyperparams": {"auc": 1}}, [(OWN, None)]),
        ({"hyperparams": {"auc": True}, "update_type": UpdateType.SUM}, [("auc", 3)]),
        (TREES, [("trees", None)]),
        (TREES | {"update_type": UpdateType.SUM, "sum_of": 4}, [("trees", 4)]),
        (TREES | {"participants": ("b",), "test_on": "a"}, []),
    ],
)  # fmt: skip
def test_the_default_terms_leave_only_these_to_be_asked(fields, expected):
    assert asked(default_device(programs=("train",)), **fields) == expected


def test_own_terms_are_asked_for_a_purpose_that_they_lack_but_not_for_other_conditions():
    device = default_device(**OWN_TERMS)
    assert asked(device, **TREES) == [("training", None), ("trees", None)]
    need = consents.build_statistics_need("train", STATISTICS, {"min_count": 1})
    assert assess_consent(device, [need]) == READY


@pytest.mark.parametrize("fields", [{"trusts_site": True}, {"runtimes": ()}])
def test_a_trusting_or_older_device_is_never_asked_or_awaited(fields):
    state = assess_consent(default_device(**OWN_TERMS, **fields), needs())
    assert (state, consents.settle_unaskable(state)) == (consents.UNASKABLE, READY)


@pytest.mark.parametrize(
    ("state", "fields", "code", "text"),
    [
        ("pending", {}, "pending", f"boosted trees on 'train' (the owner runs `{APPROVE}`)"),
        ("pending", {"approve": None}, "pending", "taps Allow"),
        ("rejected", {}, "rejected", "its owner rejected boosted trees"),
        ("withdrawn", {}, "withdrawn", "its owner withdrew consent to boosted trees"),
        ("approved", {}, "receiving", "receiving"),  # The owner has since edited the terms.
    ],
)
def test_the_state_follows_the_owners_decision(state, fields, code, text):
    device = with_status(default_device(), needs(**TREES)[1].request, state, **fields)
    progress = assess_consent(device, needs(**TREES))
    assert (progress.code, text in progress.text) == (code, True)
    assert bool(asked(device, **TREES)) == (code == "receiving")


def test_a_withdrawal_covers_every_request_for_its_subject():
    device = with_status(default_device(), needs(**TREES)[1].request, "withdrawn")
    assert asked(device, **TREES, update_type=UpdateType.SUM, hyperparams={"auc": True}) == []


def test_an_offline_device_is_asked_when_it_returns():
    device = default_device(status=PresenceStatus.OFFLINE)
    assert (assess_consent(device, needs(**TREES)).code, asked(device, **TREES)) == ("offline", [])


def test_trees_that_were_approved_in_a_secure_sum_are_asked_again_without_one():
    masked = TREES | {"update_type": UpdateType.SUM}
    device = with_approval(default_device(), needs(**masked)[1].request)
    assert (asked(device, **masked), asked(device, **TREES)) == ([], [("trees", None)])


def test_the_default_conditions_of_statistics_do_not_refuse_trees_on_two_devices():
    guests = {"statistics_image": STATISTICS, "training_image": TRAINING}
    assert find_tree_refusal(default_device(), "train", **guests, devices="ab", sum_of=2) is None


def test_the_smallest_cell_of_approved_statistics_does_not_refuse_trees():
    guests = {"statistics_image": STATISTICS, "training_image": TRAINING}
    need = consents.build_statistics_need("train", STATISTICS, {"per_device": True, "min_cell": 5})
    device = with_approval(default_device(), need.request)
    assert find_tree_refusal(device, "train", **guests, devices="abc", sum_of=3) is None


def test_the_owner_of_a_closed_dataset_is_asked_for_a_guest():
    device = default_device(default_terms=None, readers={"train": {}}, purposes={"train": {}})
    assert asked(device, task_wasm_image=OWN_GUEST) == [(OWN, None)]


def test_a_guest_that_was_approved_in_a_secure_sum_is_asked_again_without_one():
    unmasked = {"task_wasm_image": OWN_GUEST}
    masked = unmasked | {"update_type": UpdateType.SUM}
    device = with_approval(default_device(), needs(**masked)[0].request)
    assert (asked(device, **masked), asked(device, **unmasked)) == ([], [(OWN, None)])
    waiting = with_status(device, needs(**unmasked)[0].request, "pending")
    assert assess_consent(waiting, needs(**unmasked)).code == "pending"


def test_a_registry_image_is_allowed_once_the_device_has_approved_what_it_resolved():
    (need,) = needs(task_wasm_image="oci://registry/guest:1")
    assert assess_consent(default_device(), [need]) == RECEIVING
    device = with_status(default_device(), need.request, "approved", subject=f"sha256:{OWN_DIGEST}")
    assert assess_consent(device, [need]) == READY


@pytest.mark.parametrize("settings", [{"min_count": 4}, {"per_device": True}])
def test_statistics_beyond_the_default_conditions_need_an_approval(settings):
    usual = consents.build_statistics_need("train", STATISTICS, {})
    need = consents.build_statistics_need("train", STATISTICS, settings)
    assert assess_consent(default_device(), [usual]) == READY
    assert assess_consent(default_device(), [need]) == RECEIVING
    assert assess_consent(with_approval(default_device(), need.request), [need, usual]) == READY
    assert need.title.startswith(f"statistics with {next(iter(settings))}")


def test_the_wait_names_the_guest_and_needs_the_requests_quorum():
    request = RoundStart(
        round_id="r",
        model_uri="fl/models/m_v0",
        task_wasm_image=OWN_GUEST,
        participants=("a", "b", "c"),
        k_of_n=2,
    )
    (need,) = consents.list_training_needs(request, "a", load_purposes())
    states = {"a": assess_consent(with_status(default_device(), need.request, "pending"), [need])}
    quorum = consents.build_consent_quorum(request, request.participants)
    assert "0 of 2 devices ready; a: awaiting" in consents.summarize_consent(quorum, states)
    assert "the guest sha256:abababababab on 'train'" in consents.describe_wait(quorum, states)
    tested = consents.build_consent_quorum(experiment(test_on="t", k_of_n=1, sum_of=3), "abc")
    assert (tested.needed, tested.required) == (3, ["t"])
