"""An id that was used before: the same order is told its outcome, another one is refused."""

from __future__ import annotations

import pytest
from roost.client.errors import RoostError
from roost.client.requests.idempotency import (
    normalize_request,
    original_request_fields,
    reject_conflicting_request,
)
from roost.protocol.round.messages import (
    ExperimentState,
    ExperimentStatus,
    RoundComplete,
    RoundStatus,
)

ORDER = {
    "task_wasm_image": "blob:operator/x", "participants": ["a", "b"], "k_of_n": 2,
    "hyperparams": {"lr": 0.1}, "model_uri": "fl/models/global_model_v3",
}  # fmt: skip


def complete(**more: object) -> RoundComplete:
    """The outcome of a round."""
    known = {"round_id": "r", "outcome": RoundStatus.COMPLETED, "base_model": ORDER["model_uri"]}
    return RoundComplete.model_validate({**known, **more})


@pytest.mark.parametrize(
    "given",
    [
        {},
        {"round_id": "r", "model_uri": "global_model"},
        {"participants": ["b", "a"], "k_of_n": 2},
        {"timeout_s": 300},
        ORDER,
    ],
)
def test_repeated_identical_request_is_accepted(given: dict[str, object]) -> None:
    """Omitted fields and explicit defaults count as equal."""
    reject_conflicting_request("round", "r", given, original_request_fields(complete(order=ORDER)))


@pytest.mark.parametrize(
    ("given", "said"),
    [
        ({"hyperparams": {"lr": 0.2}}, 'hyperparams was {"lr":0.1} and is now {"lr":0.2}'),
        ({"model_uri": "fruit"}, "model_uri was fl/models/global_model_v3 and is now fruit"),
        ({"participants": ["a"]}, 'participants was ["a","b"] and is now ["a"]'),
        ({"timeout_s": 10.0}, "timeout_s was 300.0 and is now 10.0"),
    ],
)
def test_conflicting_request_is_rejected_with_the_differing_fields(
    given: dict[str, object], said: str
) -> None:
    with pytest.raises(RoostError, match="started by a different request") as refused:
        reject_conflicting_request(
            "round", "r", given, original_request_fields(complete(order=ORDER))
        )
    assert said in str(refused.value)
    assert refused.value.details["differs"].keys() == given.keys()  # type: ignore[attr-defined]


def test_outcome_without_a_stored_request_is_compared_on_known_fields() -> None:
    """An older coordinator reports only the base model and the participants."""
    known = original_request_fields(complete(verdicts={"a": "accepted", "(uninvited)": "3"}))
    reject_conflicting_request("round", "r", {"participants": ["a"], "k_of_n": 5}, known)
    with pytest.raises(RoostError, match="participants"):
        reject_conflicting_request("round", "r", {"participants": ["b"]}, known)
    state = ExperimentState(
        experiment_id="e", state=ExperimentStatus.STOPPED, rounds=5, rounds_completed=1
    )
    with pytest.raises(RoostError, match="rounds was 5 and is now 6"):
        reject_conflicting_request("experiment", "e", {"rounds": 6}, original_request_fields(state))


@pytest.mark.parametrize("now", [{}, {"hyperparams": {"lr": 0.1}}])
def test_repeating_the_same_data_option_is_not_a_conflict(now: dict[str, object]) -> None:
    """`--dataset` is stored as a hyperparameter of the original request."""
    first = original_request_fields(experiment(hyperparams={"dataset": "pumps", "lr": 0.1}))
    reject_conflicting_request("experiment", "e", normalize_request("pumps", now, first), first)
    reject_conflicting_request("experiment", "e", normalize_request(None, {}, first), first)
    with pytest.raises(RoostError, match=r'now \{"dataset":"fruit","lr":0\.1\}'):
        reject_conflicting_request("experiment", "e", normalize_request("fruit", now, first), first)


@pytest.mark.parametrize(
    ("given", "other"),
    [
        ({"participants_per_round": 0.5}, {"participants_per_round": 0.9}),
        ({"model_uri": "fl/models/pumps_v3"}, {"model_uri": "fl/models/pumps_v2"}),
        ({"strategy_settings": None}, {"until": {"accuracy": 0.9}}),
    ],
)
def test_values_resolved_from_the_same_request_are_not_a_conflict(
    given: dict[str, object], other: dict[str, object]
) -> None:
    """An example is a participant fraction that was resolved to a count."""
    model = {"model_uri": "fl/models/I8/pumps_v3", "update_type": "I8"}
    first = original_request_fields(
        experiment(participants_per_round=2, participants=["a", "b", "c"], **model)
    )
    reject_conflicting_request("experiment", "e", given, first)
    with pytest.raises(RoostError, match="started by a different request"):
        reject_conflicting_request("experiment", "e", other, first)


def test_fresh_conflicts_unless_the_original_started_at_version_0() -> None:
    for version in (0, 4):
        first = original_request_fields(experiment(model_uri=f"fl/models/pumps_v{version}"))
        for given in ({"fresh": True}, {"fresh": True, "model_uri": "pumps"}):
            again = normalize_request(None, given, first)
            if version:
                with pytest.raises(RoostError, match="is now fl/models/pumps_v0"):
                    reject_conflicting_request("experiment", "e", again, first)
            else:
                reject_conflicting_request("experiment", "e", again, first)


def experiment(**order: object) -> ExperimentState:
    """The end of an experiment with this order."""
    told = {"experiment_id": "e", "state": ExperimentStatus.COMPLETED, "order": order}
    return ExperimentState.model_validate({**told, "rounds": 5, "rounds_completed": 5})


def test_long_value_is_truncated_in_the_conflict_message() -> None:
    with pytest.raises(RoostError) as refused:
        reject_conflicting_request(
            "round",
            "r",
            {"hyperparams": "x" * 9000},
            original_request_fields(complete(order=ORDER)),
        )
    assert len(str(refused.value)) < 500
