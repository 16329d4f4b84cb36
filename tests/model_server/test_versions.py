"""Which publish requests the model server's core accepts, and what it keeps."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from roost.chassis.core import DeadLettered
from roost.chassis.effects import Note
from roost.model_server.core.broker_reconciliation import MAX_REFUSALS
from roost.model_server.core.effects import (
    Clear,
    DropIncoming,
    FetchSubmission,
    PublishIndex,
    Quantize,
    Release,
    Tidy,
)
from roost.model_server.core.events import (
    ExperimentStateReceived,
    InvalidModelSubmitted,
    ModelManifestArrived,
    QuantizedCopyRequested,
    RoundStateReceived,
    VersionReleased,
)
from roost.model_server.core.retention import PIN_EXPIRY_S
from roost.protocol.round.formats.model_label import ModelLabel
from roost.protocol.round.messages import MeasureOn
from roost.protocol.round.publish_ids import rollback_publish_id
from roost.protocol.round.refusals import BAD_MODEL
from roost.wire.blob import Manifest

from .world import A, B, CoreHarness

WEEK_S = 7 * 86_400.0
"""No round is open for longer (WIRE-015)."""


def test_version_is_released_before_being_indexed() -> None:
    """MODEL-033."""
    core = CoreHarness()
    core.hold = True
    decision = core.submit(0, publish_id=None, metrics={"acc": 0.5}, architecture="mlp")
    (release,) = decision.effects
    assert isinstance(release, Release)
    assert (release.version.file, release.version.topic) == ("file1", "fl/models/global_model_v0")
    assert not [each for each in core.effects if isinstance(each, PublishIndex)]
    core.release()
    entry = core.index.models["global_model"].versions[0]
    assert (entry.digest, entry.publish_id, entry.parent) == (A, "initial", None)
    assert (entry.metrics, entry.architecture, entry.form) == ({"acc": 0.5}, "mlp", "json")
    assert core.index.models["global_model"].latest == 0
    before = len(core.effects)
    core.handle(VersionReleased(3.0, "global_model", 0))
    core.handle(VersionReleased(3.0, "global_model", 7))
    assert len(core.effects) == before


def test_consecutive_versions_are_accepted_per_model_name() -> None:
    """MODEL-030."""
    core = CoreHarness()
    core.fill(3)
    core.fill(2, "other")
    assert core.numbers() == [0, 1, 2]
    assert core.numbers("other") == [0, 1]
    assert {name: line.latest for name, line in core.index.models.items()} == {
        "global_model": 2,
        "other": 1,
    }
    assert core.refused() == []


@pytest.mark.parametrize(
    ("request_", "reason"),
    [
        ({"version": 1, "publish_id": "x"}, "version_taken"),
        ({"version": 0, "publish_id": None, "digest": B}, "version_taken"),
        ({"version": 3, "publish_id": "r1", "digest": B}, "version_taken"),
        ({"version": 4, "publish_id": "x"}, "version_gap"),
        ({"version": 3, "publish_id": None}, "bad_model"),
        ({"version": 3, "publish_id": "x", "parent": None}, "wrong_parent"),
        ({"version": 3, "publish_id": "x", "parent": 3}, "wrong_parent"),
        ({"version": 3, "publish_id": "x", "says": B}, "wrong_digest"),
        ({"version": 1, "publish_id": "x", "name": "new"}, "version_gap"),
    ],
)
def test_invalid_submission_is_rejected_and_its_file_dropped(
    request_: dict[str, Any], reason: str
) -> None:
    """MODEL-030, MODEL-032."""
    core = CoreHarness()
    core.fill(3)
    before = core.index.models
    decision = core.submit(**request_)
    assert core.refused() == [reason]
    assert core.index.models == before
    assert [each for each in decision.effects if isinstance(each, DropIncoming)]
    assert not [each for each in decision.effects if isinstance(each, Release)]
    refusal = core.index.refusals[0]
    assert refusal.version == request_["version"]
    notes = [each.reason for each in decision.effects if isinstance(each, Note)]
    assert notes == [reason]


def test_duplicate_submission_creates_no_version_and_republishes_the_index() -> None:
    """MODEL-031."""
    core = CoreHarness()
    core.fill(2)
    for number in (1, 2, 9):
        decision = core.submit(number, f"{1:064x}", "r1")
        assert [type(each) for each in decision.effects] == [DropIncoming, Note, PublishIndex]
    assert core.numbers() == [0, 1]
    assert core.refused() == []


def test_duplicate_of_a_pending_version_does_not_publish_the_index() -> None:
    """The index must not list a version before it is released."""
    core = CoreHarness()
    core.hold = True
    core.submit(0, A, "r")
    decision = core.submit(0, A, "r")
    assert [type(each) for each in decision.effects] == [DropIncoming, Note]
    core.submit(1, B, "s")
    assert [each.version.version for each in core.held] == [0, 1]
    core.release()
    assert core.numbers() == [0, 1]


def test_version_takes_the_parent_evaluation_with_the_most_samples() -> None:
    """A rollback inherits the evaluation of the version that it restores (MODEL-021)."""
    core = CoreHarness(keep=3)
    core.fill(2)
    loss = [{"loss": 1.0, "num_samples": 30}, {"loss": 2.0, "num_samples": 10}]
    core.submit(2, "22" * 32, "r2", parent=1, parent_evaluation=loss[0])
    core.submit(2, "22" * 32, "r2", parent=1, parent_evaluation=loss[0])
    core.submit(3, "33" * 32, "r3", parent=1, parent_evaluation=loss[1])
    versions = core.index.models["global_model"].versions
    assert [each.evaluation for each in versions] == [{}, loss[0], {}, {}]
    core.submit(4, f"{1:064x}", rollback_publish_id("back"), parent=1)
    versions = core.index.models["global_model"].versions
    assert [(each.version, each.evaluation) for each in versions] == [
        (0, {}),
        (2, {}),
        (3, {}),
        (4, loss[0]),
    ]
    core.restart()
    core.connect()
    assert core.index.models["global_model"].versions == versions


def test_eviction_spares_version_0_and_base_models_of_open_rounds() -> None:
    """Versions are removed from the index before they are cleared (MODEL-033, MODEL-035)."""
    core = CoreHarness(keep=2)
    core.fill(2)
    core.handle(RoundStateReceived(1.0, "open", "fl/models/global_model_v1"))
    for number in (2, 3, 4):
        core.submit(number, f"{number:064x}", f"r{number}")
    assert core.numbers() == [0, 1, 3, 4]
    kinds = [type(each) for each in core.effects]
    assert kinds.index(Clear) > kinds.index(PublishIndex)
    core.handle(RoundStateReceived(1.0, "open", None))
    core.submit(5, f"{5:064x}", "r5")
    assert core.numbers() == [0, 4, 5]
    cleared = [each.version for e in core.effects if isinstance(e, Clear) for each in e.versions]
    assert cleared == [2, 1, 3]
    core.fill(1, "other")
    assert core.numbers() == [0, 4, 5], "other models' versions do not count"


def test_best_version_is_not_evicted() -> None:
    """Regression: fifty rounds later, `best` pointed to a worse version (MODEL-035)."""
    core = CoreHarness(keep=2)
    core.fill(1)
    for number, accuracy in enumerate([0.1, 0.2, 0.9, 0.3, 0.4, 0.5, 0.6], start=1):
        measured = {"accuracy": accuracy, "num_samples": 10}
        core.submit(number, f"{number:064x}", f"r{number}", parent_evaluation=measured)
    assert core.numbers() == [0, 2, 6, 7]
    measured = {"accuracy": 0.95, "num_samples": 10}
    core.submit(8, f"{8:064x}", "r8", parent_evaluation=measured)
    assert core.numbers() == [0, 7, 8]


def test_repeated_evaluations_of_a_version_do_not_outweigh_a_better_version() -> None:
    """Regression: trying ten learning rates on a version made it rank as the best (MODEL-022)."""
    core = CoreHarness()
    core.fill(1)
    for number in range(1, 12):
        measured = {"accuracy": 0.5, "num_samples": 10}
        core.submit(number, f"{number:064x}", f"r{number}", parent=0, parent_evaluation=measured)
    measured = {"accuracy": 0.9, "num_samples": 10}
    core.submit(12, f"{12:064x}", "r12", parent=11, parent_evaluation=measured)
    best = core.index.models["global_model"].best
    assert best is not None
    assert (best.version, best.evaluation) == (11, measured)


def test_evicted_version_is_still_a_valid_parent() -> None:
    """Regression: a round whose base was just evicted resubmitted its model forever (MODEL-032)."""
    core = CoreHarness(keep=1)
    core.fill(3)
    assert core.numbers() == [0, 2]
    core.submit(3, A, "late", parent=1)
    assert core.numbers() == [0, 3]
    assert core.refused() == []


def test_version_is_kept_until_its_round_closes() -> None:
    """Otherwise the round would resubmit it and create a duplicate version (MODEL-035)."""
    core = CoreHarness(keep=1)
    core.fill(1)
    core.handle(RoundStateReceived(1.0, "r1", "fl/models/global_model_v0"))
    core.submit(1, A, "r1")
    core.submit(2, B, "r2")
    assert core.numbers() == [0, 1, 2]
    core.handle(RoundStateReceived(2.0, "r1", None))
    core.submit(3, A, "r3")
    assert core.numbers() == [0, 3]


def test_rollback_version_is_kept_until_ten_newer_versions_exist() -> None:
    """A rollback reports no completion, and a retry would recreate an evicted version.

    MODEL-035.
    """
    core = CoreHarness(keep=1)
    core.fill(1)
    core.submit(1, A, rollback_publish_id("back"))
    for number in range(2, 11):
        core.submit(number, f"{number:064x}", f"r{number}")
    assert core.numbers() == [0, 1, 10]
    core.submit(11, B, "r11")
    assert core.numbers() == [0, 11]


def test_open_round_base_stays_pinned_across_a_restart() -> None:
    """Regression: pins were held only in memory, so a base could be evicted (MODEL-035)."""
    core = CoreHarness(keep=1)
    core.fill(2)
    core.handle(RoundStateReceived(1.0, "open", "fl/models/global_model_v1"))
    core.restart()
    core.connect()
    core.submit(2, B, "r2")
    assert core.numbers() == [0, 1, 2]
    assert core.handle(RoundStateReceived(1.0, "open", "fl/models/global_model_v1")).puts == {}
    core.handle(RoundStateReceived(1.0 + WEEK_S, "other", None))
    assert set(core.states.all("round")) == {"open"}
    core.handle(RoundStateReceived(1.0 + PIN_EXPIRY_S + 1, "other", None))
    core.submit(3, A, "r3")
    assert core.numbers() == [0, 3], "no round is open for so long"


@pytest.mark.parametrize("state_first", [False, True])
def test_experiment_base_is_not_evicted_between_rounds(*, state_first: bool) -> None:
    """Regression: two experiments on one model evicted each other's next base (MODEL-035)."""
    core = CoreHarness(keep=1)
    core.fill(1)
    core.handle(ExperimentStateReceived(1.0, "e", "fl/models/global_model_v0"))
    core.handle(RoundStateReceived(1.0, "e:0001", "fl/models/global_model_v0"))
    core.submit(1, A, "e:0001")
    goes_on = ExperimentStateReceived(2.0, "e", "fl/models/global_model_v1")
    both = [RoundStateReceived(2.0, "e:0001", None), goes_on]
    core.handle(both[state_first])
    core.submit(2, B, "f:0001")
    assert core.numbers() == [0, 1, 2]
    core.handle(both[not state_first])
    core.submit(3, A, "f:0002")
    assert core.numbers() == [0, 1, 3]
    core.handle(RoundStateReceived(3.0, "e:0002", "fl/models/global_model_v1"))
    core.handle(ExperimentStateReceived(4.0, "e", None))
    core.submit(4, B, "f:0003")
    assert core.numbers() == [0, 1, 4], "its last round runs on"
    core.handle(RoundStateReceived(5.0, "e:0002", None))
    core.submit(5, A, "f:0004")
    assert core.numbers() == [0, 5]
    assert not core.states.all("round")


def test_base_models_of_stragglers_are_not_evicted() -> None:
    """MODEL-035."""
    core = CoreHarness(keep=1)
    core.fill(2)
    uri = "fl/models/global_model_v{}".format
    core.handle(ExperimentStateReceived(1.0, "e", uri(1)))
    core.submit(2, A, "e:0002")
    told = ExperimentStateReceived(1.0, "e", uri(2), (uri(1),))
    assert core.handle(told).puts
    assert not core.handle(told).puts
    core.handle(RoundStateReceived(1.0, "e:0003", uri(2)))
    core.submit(3, A, "e:0003")
    assert core.numbers() == [0, 1, 2, 3]
    core.handle(RoundStateReceived(2.0, "e:0003", None))
    core.handle(ExperimentStateReceived(2.0, "e", uri(3), (uri(2),)))
    core.submit(4, B, "e:0004")
    assert core.numbers() == [0, 2, 3, 4]
    core.handle(ExperimentStateReceived(3.0, "e", None))
    core.submit(5, A, "f")
    assert core.numbers() == [0, 5]


def test_dead_lettered_message_is_listed_in_the_index_refusals() -> None:
    """WIRE-030."""
    core = CoreHarness()
    core.handle(DeadLettered(1.0, "topic=fl/models/publish: KeyError()"))
    (refused,) = core.index.refusals
    assert (refused.code, refused.name) == (106, None)
    assert refused.reason.startswith(
        "set_aside: topic=fl/models/publish: KeyError(). This is a bug"
    )


def test_index_lists_only_the_latest_refusals() -> None:
    """MODEL-034."""
    core = CoreHarness()
    for number in range(25):
        core.handle(InvalidModelSubmitted(1.0, BAD_MODEL, f"number {number}"))
    assert len(core.index.refusals) == MAX_REFUSALS
    assert "number 24" in core.index.refusals[-1].reason
    assert core.index.refusals[-1].publish_id is None
    label = ModelLabel(name="m", version=3, publish_id="r")
    core.handle(InvalidModelSubmitted(1.0, BAD_MODEL, "x", label))
    last = core.index.refusals[-1]
    assert (last.name, last.version, last.publish_id) == ("m", 3, "r")


def test_manifest_triggers_a_download() -> None:
    manifest = Manifest(owner="a", sha256=A, size=3)
    decision = CoreHarness().handle(ModelManifestArrived(1.0, manifest))
    assert decision.effects == (FetchSubmission(manifest),)


def test_repeated_manifest_is_fetched_once() -> None:
    """Regression: a second fetch waited 10 s for cleared chunks, delaying the next model."""
    core = CoreHarness()
    manifest = Manifest(owner="a", sha256="cc" * 32, size=100)
    assert core.handle(ModelManifestArrived(1.0, manifest)).effects == (FetchSubmission(manifest),)
    while_fetching = core.handle(ModelManifestArrived(2.0, manifest)).effects
    assert [type(each) for each in while_fetching] == [Note]
    core.hold = True
    core.submit(0)
    before_release = core.handle(ModelManifestArrived(3.0, manifest)).effects
    assert [type(each) for each in before_release] == [Note]
    core.release()
    after_release = core.handle(ModelManifestArrived(4.0, manifest)).effects
    assert [type(each) for each in after_release] == [Note, PublishIndex]


def test_a_blob_is_fetched_once_across_a_restart() -> None:
    """The outbox repeats the download while the broker redelivers its request (MODEL-039)."""
    core, manifest = CoreHarness(), Manifest(owner="a", sha256=A, size=100)
    core.restart(DropIncoming("other"), FetchSubmission(manifest))
    assert core.effects[-1] == Tidy((f"recovered.{A}",), 1.0)
    redelivered = core.handle(ModelManifestArrived(2.0, manifest)).effects
    assert [type(effect) for effect in redelivered] == [Note]


def test_failed_blob_is_fetched_again_when_reoffered() -> None:
    core = CoreHarness()
    manifest = Manifest(owner="a", sha256=A, size=100)
    core.handle(ModelManifestArrived(1.0, manifest))
    core.handle(InvalidModelSubmitted(2.0, BAD_MODEL, "x", sha256=A))
    assert core.handle(ModelManifestArrived(3.0, manifest)).effects == (FetchSubmission(manifest),)


REQUESTS = st.lists(
    st.tuples(
        st.integers(0, 4),
        st.sampled_from([A, B]),
        st.sampled_from(["r", "s", "t", None]),
        st.sampled_from([None, 0, 1, 2]),
        st.booleans(),
    ),
    max_size=25,
)


@given(REQUESTS, st.integers(1, 3))
def test_no_request_sequence_overwrites_a_version(requests: list[Any], keep: int) -> None:
    """A publish_id may recur only after its version has been evicted.

    MODEL-030, MODEL-031, MODEL-035.
    """
    core = CoreHarness(keep)
    core.submit(0, A, "first")
    made: dict[int, tuple[str, str]] = {0: (A, "first")}
    for number, digest, publish_id, parent, hold in requests:
        core.hold = hold
        core.submit(number, digest, publish_id, parent=parent)
        if not hold:
            core.release()
        kept = core.states.all("version").values()
        for each in kept:
            content = (each.digest, each.publish_id)
            assert made.setdefault(each.version, content) == content
        assert len({each.publish_id for each in kept}) == len(kept)
        latest = core.index.models["global_model"].latest
        assert set(made) == set(range(len(made)))
        assert latest in core.numbers()
        assert 0 in core.numbers()
    core.release()
    assert all(each.released for each in core.states.all("version").values())


def test_evaluation_round_result_is_not_overwritten_by_parent_evaluations() -> None:
    """MODEL-021."""
    core = CoreHarness()
    core.fill(2)
    topic = "fl/models/global_model_v1"
    mean: dict[str, Any] = {"accuracy": 0.8, "num_samples": 40}
    test: dict[str, Any] = {"accuracy": 0.7, "num_samples": 9}
    core.handle(RoundStateReceived(3.0, "m", topic, MeasureOn.HELD_OUT))
    assert core.index.models["global_model"].versions[1].evaluation == {}
    for _ in range(2):
        core.handle(RoundStateReceived(3.0, "m", topic, MeasureOn.HELD_OUT, mean))
        core.handle(RoundStateReceived(3.0, "t", topic, MeasureOn.ALL, test))
    core.submit(2, parent=1, parent_evaluation={"accuracy": 0.1, "num_samples": 10})
    version = core.index.models["global_model"].versions[1]
    assert (version.evaluation, version.test, version.measured_by) == (mean, test, ("m", "t"))
    assert core.index.models["global_model"].best == version
    core.handle(RoundStateReceived(3.0, "m", "fl/models/gone_v1", MeasureOn.HELD_OUT, mean))


def test_quantized_copy_is_made_only_for_an_existing_version() -> None:
    """The coordinator reports a missing version (MODEL-005)."""
    core = CoreHarness()
    core.fill(1)
    told = core.handle(QuantizedCopyRequested(1.0, "fl/models/global_model_v0")).effects
    assert [effect.version.version for effect in told if isinstance(effect, Quantize)] == [0]
    assert core.handle(QuantizedCopyRequested(1.0, "fl/models/global_model_v9")).effects == ()
