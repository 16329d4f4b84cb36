"""Requests that ask device owners for consent, in the SDK and with a dry run."""

import json

import pytest
from roost.chassis.installed_purposes import load_purposes
from roost.client.errors import RoostError, WaitTimeoutError
from roost.client.tasks import parse_task, prepare_task
from roost.client.training_requests import parse_request, prepare_round
from roost.coordinator.core.handle import CoordinatorCore
from roost.protocol.round.model_types.registry import MODEL_TYPES
from roost.protocol.round.planning.steps import Step
from roost.protocol.task import topics
from roost.protocol.task.consent import ConsentRequest
from roost.protocol.task.runtimes import CONSENT_IMAGE

from tests.client.test_plan_steps import CLASSES, MODEL, Site, create_model, summed_tables
from tests.dashboard import messages
from tests.support.consents import APPROVE, OWN_GUEST, default_device, with_approval, with_status

__all__ = ["summed_tables"]


class DefaultSite(Site):
    """The devices a and b with the default terms. `answers` are the states that they then list."""

    def __init__(self):
        super().__init__(*create_model(MODEL_TYPES[0], CLASSES))
        self.core.core = CoordinatorCore(self.core.keep, purposes=load_purposes())
        self.asked, self.answers = [], {"a": "pending", "b": "pending"}

    def _announce_devices(self, *_projects):
        for name in "ab":
            self.report(name)

    def report(self, name, request=None, state=None):
        """Announce a device, which lists a request in a state."""
        device = default_device(name, "t")
        device = with_approval(device, request) if state == "approved" else device
        device = with_status(device, request, state) if state else device
        self.announce(messages.retained_message(topics.PRESENCE, device, proplet_id=name))

    def perform(self, effect):
        """Also deliver the coordinator's requests for consent."""
        if getattr(effect, "topic", "") == "fl/consents/start":
            self.asked.append(ConsentRequest.decode(json.loads(effect.payload)["request"].encode()))
        super().perform(effect)

    def _run_task(self, task):
        if task["image"] != CONSENT_IMAGE:
            return super()._run_task(task)
        self.asked.append(ConsentRequest.decode(task["inputs"][0]["text"].encode()))
        for name in task["proplets"]:
            self.report(name, self.asked[-1], self.answers[name])
        return None

    def prepare(self, tell=print, **fields):
        """Prepare a task with an own guest on both devices."""
        request = parse_task({"image": OWN_GUEST, "mounts": ["t"], "proplets": "all", **fields})
        with self.harness.watch.sharing.wire() as wire:
            return prepare_task(wire, request, tell)


@pytest.mark.parametrize(
    ("options", "subject", "title"),
    [
        ({"model": "forest", "arch": "trees", "sum_of": 2}, "trees", "boosted trees"),
        ({"model": MODEL, "objective": "max:auc"}, "auc", "AUC histograms"),
    ],
)
def test_an_experiment_waits_in_the_coordinator_and_a_dry_run_asks_nobody(options, subject, title):
    """EXP-111, EXP-113."""
    site = DefaultSite()
    plan = site.sdk.plan("x", data="t", **options)
    assert (plan.step_codes[-1], site.asked) == (Step.AWAIT_CONSENT, [])
    assert f"a, b: would be asked for {title} on 't'" in plan.steps[-1]
    experiment = site.sdk.start("x", data="t", detach=True, **options)
    (request,) = site.asked
    assert (request.subject, experiment.state().waiting.needed) == (subject, 2)
    for name in "ab":
        site.report(name, request, "approved")
    site.core.advance_time(1)
    assert (experiment.state().state, experiment.state().waiting) == ("running", None)


def test_trees_wait_first_if_their_model_must_be_built_from_secure_sums():
    """EXP-113."""
    site = DefaultSite()
    site.report("c", ConsentRequest(dataset="t", subject="training", sum_of=3), "approved")
    plan = site.sdk.plan("x", data="t", model="forest", arch="trees")
    assert tuple(plan.step_codes[:2]) == (Step.AWAIT_CONSENT, Step.BUILD_MODEL)


def test_default_training_asks_nobody():
    """EXP-110."""
    site = DefaultSite()
    experiment = site.sdk.start("x", data="t", model=MODEL, promote=True, detach=True)
    assert (site.asked, experiment.state().waiting) == ([], None)


def test_a_caller_that_cannot_block_asks_and_names_the_owners_command():
    """The REST API shares its connection. A repeated request asks nobody again (EXP-113)."""
    site = DefaultSite()
    for _ in range(2):
        with pytest.raises(WaitTimeoutError, match=f"a, b: awaiting .* runs `{APPROVE}`"):
            site.prepare()
    assert len(site.asked) == 1


def test_a_task_starts_once_its_owners_have_approved_and_fails_if_one_that_it_names_rejects():
    """EXP-113."""
    site = DefaultSite()
    site.answers = {"a": "approved", "b": "rejected"}
    with pytest.raises(RoostError, match="b: its owner rejected the guest"):
        site.prepare(proplets=["a", "b"])
    for placement in ("all", None):
        site.prepare(proplets=placement)
    assert len(site.asked) == 1


def test_a_task_without_a_dataset_asks_nobody():
    """EXP-110."""
    site = DefaultSite()
    site.prepare(mounts=[])
    assert site.asked == []


def test_a_round_leaves_out_an_owner_who_is_not_needed_and_has_not_answered():
    """EXP-113."""
    site = DefaultSite()
    site.answers["a"] = "approved"
    fields = {"model_uri": MODEL, "task_wasm_image": OWN_GUEST, "hyperparams": {"dataset": "t"}}
    with site.harness.watch.sharing.wire() as wire:
        request = prepare_round(wire, parse_request("round", {**fields, "k_of_n": 1}), 1, print)
    assert request.participants == ("a",)
