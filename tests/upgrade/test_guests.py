"""Requests list the training guests that owners allowed before an upgrade (RELEASE-008)."""

import pytest
from roost.client.errors import UsageError
from roost.client.requests.defaults import default_image
from roost.client.requests.guest_compatibility import (
    GUEST_CAPABILITIES,
    add_fallback_guest_images,
    earlier_guest_images,
    explain_guest_not_allowed,
    table_query_images,
)
from roost.client.requests.sum_encoding import choose_sum_encoding
from roost.client_wasm import guest_digest, released_guests
from roost.protocol.round.model_types.graph import GRAPH
from roost.protocol.round.model_types.trees import TREES
from roost.protocol.task.presence import Presence, PresenceStatus, image_reader_id

from tests.support.partial_requests import partial_request

*_, FOURTH, THIRD, SECOND, FIRST = EARLIER = list(earlier_guest_images())
REQUEST = {
    "task_wasm_image": default_image(),
    "model_uri": "fl/models/m_v0",
    "participants": ["a", "b"],
    "k_of_n": 2,
}


def card(name, *allowed, **fields):
    policy = {"guarded": ("train",), "readers": {"train": {image_reader_id(i): 0 for i in allowed}}}
    known = {"status": PresenceStatus.ONLINE, "release": "0.3", "mounts": ("train",)}
    return Presence(
        proplet_id=name, boot_id="b", **{**known, **(policy if allowed else {}), **fields}
    )


def images(other, **request):
    completed = add_fallback_guest_images(
        partial_request({**REQUEST, **request}), [card("a"), other]
    )
    return completed.task_wasm_image.split(" ")


def test_the_abilities_of_every_released_guest_are_declared():
    """Otherwise data that only this guest may read would be locked out."""
    assert {*released_guests()} == {*released_guests()[0].parent.glob("*.wasm")}
    for path in released_guests():
        abilities, code = (
            GUEST_CAPABILITIES[path.stem.removeprefix("fl-client-")],
            path.read_bytes(),
        )
        assert all(name.encode() in code for name in abilities.hyperparams)
    assert SECOND in table_query_images().split(" ")
    assert FIRST not in table_query_images().split(" ")


@pytest.mark.parametrize("other", [card("b"), card("b", default_image(), SECOND)])
def test_no_fallback_is_added_if_every_device_allows_the_current_guest(other):
    assert images(other) == [default_image()]


@pytest.mark.parametrize(
    ("other", "fields"),
    [
        (card("b", SECOND), {}),
        (card("b", guarded=("train",)), {}),
        (card("b", release=None), {}),
        (card("b", status=PresenceStatus.OFFLINE), {}),
        (card("c", FIRST), {}),
        (card("c", SECOND), {"participants": ["a"], "reserve": ["c"]}),
        (card("b"), {"cron": "0 2 * * *"}),
    ],
)
def test_earlier_guests_are_added_as_fallbacks_when_a_device_may_need_them(other, fields):
    assert images(other, **fields) == [default_image(), *EARLIER]


@pytest.mark.parametrize(
    ("allowed", "fields", "feature"),
    [
        (SECOND, {"update_type": "sum"}, "secure aggregation"),
        (SECOND, {"epsilon": 3}, "differential privacy"),
        (SECOND, {"work_s": 10}, "--work"),
        (SECOND, {"hyperparams": {"checkpoint_s": 1}}, "the hyperparameter checkpoint_s"),
        (FIRST, {"update_type": "topk:0.1"}, "compression"),
        (FIRST, {"test_on": "b", "participants": ["a"], "k_of_n": 1}, "evaluation"),
    ],
)
def test_a_missing_feature_is_rejected_with_the_owners_command(allowed, fields, feature):
    """RELEASE-009. A guest that would ignore or fail on the feature is never listed."""
    with pytest.raises(UsageError, match=f"does not support {feature}") as rejected:
        images(card("b", allowed), **fields)
    command = f"roost data allow --on b --dataset train --renew --image sha256:{guest_digest()}"
    assert command in str(rejected.value)
    assert allowed not in images(card("b", guarded=("train",)), **fields)


def test_a_refusal_names_the_renewal_only_if_an_earlier_guest_is_allowed():
    assert "--renew" in explain_guest_not_allowed(card("b", EARLIER[0]), "train", "summaries")
    assert explain_guest_not_allowed(card("b", "program:other"), "train", "summaries") is None
    assert (
        explain_guest_not_allowed(card("b", default_image(), SECOND), "train", "summaries") is None
    )


def test_outdated_device_only_warns_if_quorum_is_reachable():
    warnings = []
    request = {**REQUEST, "k_of_n": 1, "work_s": 10}
    add_fallback_guest_images(
        partial_request(request), [card("a"), card("b", SECOND)], warnings.append
    )
    assert len(warnings) == 1
    assert warnings[0].startswith("warning: b lets only an earlier training guest")


def test_a_graph_model_lists_only_guests_that_support_graphs():
    """GUEST-080."""
    offline = [card("a"), card("b", status=PresenceStatus.OFFLINE)]
    request = {**REQUEST, "hyperparams": {"optimizer": "adamw", "max_grad_norm": 1}}
    for cards in (offline, [card("a"), card("b", FOURTH)]):
        completed = add_fallback_guest_images(
            partial_request(request), cards, model_feature=GRAPH.guest_feature
        )
        assert completed.task_wasm_image.split() == [default_image(), *EARLIER[:-3]]
    with pytest.raises(UsageError, match=r"b lets only .* models converted from PyTorch"):
        add_fallback_guest_images(
            partial_request(REQUEST),
            [card("a"), card("b", THIRD)],
            model_feature=GRAPH.guest_feature,
        )


def test_no_guest_before_0_5_0_is_listed_for_a_collected_series():
    with pytest.raises(UsageError, match=r"b lets only .* collected time series"):
        add_fallback_guest_images(
            partial_request(REQUEST), [card("a"), card("b", EARLIER[1])], is_series=True
        )


def test_no_guest_before_0_5_0_is_listed_for_boosted_trees():
    """MODEL-133."""
    assert images(card("b", status=PresenceStatus.OFFLINE), architecture="trees") == [
        default_image(),
        EARLIER[0],
    ]
    with pytest.raises(UsageError, match=r"b lets only .* boosted trees"):
        add_fallback_guest_images(
            partial_request(REQUEST),
            [card("a"), card("b", EARLIER[1])],
            model_feature=TREES.guest_feature,
        )


def test_an_owner_who_allowed_the_guest_of_0_5_0_keeps_every_feature():
    owner = card("b", EARLIER[0])
    request = {**REQUEST, "update_type": "sum", "hyperparams": {"auc": True}}
    assert images(owner) == images(owner, **request) == [default_image(), EARLIER[0]]
    request = add_fallback_guest_images(
        partial_request(request), [card("a"), owner], is_series=True
    )
    assert choose_sum_encoding(request, [owner], "train", bool).sum_encoding == "wide"
