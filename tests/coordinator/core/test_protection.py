"""The experiments of a protected model, which ignore analysts' proposals."""

from dataclasses import dataclass, replace

import pytest
from roost.chassis.effects import Publish
from roost.coordinator.core.effects import PublishModel
from roost.coordinator.core.events import RollbackRequested
from roost.protocol.round.messages import Rollback
from roost.protocol.round.planning.base_version import select_base_topic
from roost.protocol.round.protection import describe_skipped_proposal
from roost.wire.requester import split_attributed_topic

from tests.coordinator.world import sha, version
from tests.support.audit import ADA, CLEO

from .test_resume import resume
from .test_table_checks import _Tables, complete_unscheduled, start


@dataclass
class _Protected(_Tables):
    """A site whose model server marks the versions of analysts once the model is protected."""

    is_protected: bool = True

    def _answer(self, effect):
        if isinstance(effect, Publish) and (attributed := split_attributed_topic(effect.topic)):
            effect = replace(effect, topic=attributed[1])
        return super()._answer(effect)

    def current_index(self):
        analysts = {effect.publish_id: effect.analyst for effect in self.effects_of(PublishModel)}
        self.versions[:] = [
            v.model_copy(update={"proposed_by": v.proposed_by or analysts.get(v.publish_id)})
            for v in self.versions
        ]
        index = super().current_index()
        line = index.models["global_model"].model_copy(update={"protected": self.is_protected})
        return index.model_copy(update={"models": {"global_model": line}})

    def propose(self, parent, publish_id="extend-manual"):
        entry = version(len(self.versions), sha("proposal"), publish_id)
        self.versions.append(entry.model_copy(update={"parent": parent, "proposed_by": "ada"}))
        self.index()


@pytest.mark.parametrize(("user", "promote", "base"), [(CLEO, True, 0), (ADA, None, 1)])
def test_only_an_analysts_experiment_follows_a_proposed_extension(user, promote, base):
    """An administrator's experiment keeps its base when an analyst proposes another (MODEL-107)."""
    site = start(_Protected(requester=user), promote=promote)
    site.propose(0)
    site.pass_check()
    assert site.base_of(1) == base


@pytest.mark.parametrize("is_deferred", [False, True])
@pytest.mark.parametrize(("analyst", "base"), [("ada", 1), (None, 2)])
def test_an_analysts_rollback_does_not_redirect_an_administrators_experiment(
    analyst, base, is_deferred
):
    """An analyst's rollback is only a proposal, so the base stays (MODEL-105, MODEL-107).

    A rollback that overtakes the index also keeps its analyst.
    """
    site = start(_Protected(requester=CLEO))
    site.pass_check()
    assert site.night() == "promoted"
    if is_deferred:
        site.disconnect()
        site.connect()
    site.handle(RollbackRequested(site.now, Rollback(version=0), analyst))
    site.index()
    site.bring_online("a", "b")
    site.advance_time(5)
    site.pass_check()
    assert (site.versions[2].proposed_by, site.base_of(2)) == (analyst, base)


def test_an_administrator_can_repeat_an_analysts_rollback():
    """The second rollback is not redundant, because experiments ignore the first (MODEL-107)."""
    site = start(_Protected(requester=CLEO))
    site.pass_check()
    site.night()
    for analyst in ("ada", "ada", None):
        site.handle(RollbackRequested(site.now, Rollback(version=0), analyst))
    site.pass_check()
    assert (len(site.versions), site.base_of(2)) == (4, 3)


def test_a_resume_does_not_continue_from_a_proposal():
    """A resumed experiment trains its own version, not an analyst's copy of it (MODEL-107)."""
    site = complete_unscheduled(site=_Protected())
    site.propose(1, "configure-threshold")
    assert resume(site, rounds=2) is None
    site.pass_check()
    assert site.base_of(2) == 1


@pytest.mark.parametrize(("user", "newest"), [(None, 0), (CLEO, 0), (ADA, 1)])
def test_a_proposal_is_the_newest_version_only_for_analysts(user, newest):
    """Other users get the newest version that is not a proposal as their base (MODEL-107)."""
    site = _Protected().connect_and_sync()
    site.propose(0)
    line = site.current_index().models["global_model"]
    topic = select_base_topic("global_model", line, user, is_fresh=False, promote=False)
    assert topic == site.versions[newest].topic


def test_an_analysts_experiment_that_would_promote_is_rejected_before_it_trains():
    """On a protected model, the request fails and suggests omitting `--promote` (MODEL-106)."""
    site = start(_Protected(requester=ADA))
    assert (site.experiment("e").state, site.starts) == ("failed", {})
    assert "train without --promote" in site.experiment("e").message


def test_an_experiment_that_would_promote_from_a_proposal_is_rejected_before_it_trains():
    """Even an administrator's request fails, and the message names the proposer (MODEL-106)."""
    site = _Protected(requester=CLEO).connect_and_sync("a", "b")
    site.propose(0)
    site.start_experiment(promote=True, model_uri=site.versions[1].topic)
    assert "is a proposal by analyst ada" in site.experiment("e").message


def test_an_analyst_cannot_resume_promoting_once_the_model_is_protected():
    """A resume checks the model's current protection, not that at the start (MODEL-106)."""
    site = start(_Protected(requester=ADA, is_protected=False), rounds=1)
    site.pass_check()
    site.night()
    site.is_protected = True
    site.index()
    assert "analyst ada may not promote" in resume(site, ADA, rounds=2)


def test_a_skipped_proposal_is_explained_only_to_those_who_skip_it():
    """Only an administrator who trains an older base is notified of the proposal (MODEL-107)."""
    site = start(_Protected(requester=CLEO))
    site.propose(0)
    index = site.current_index()
    base, proposal = (version.topic for version in site.versions)
    assert "a proposal by analyst ada" in describe_skipped_proposal(index, base, CLEO)
    for topic, user in ((base, ADA), (proposal, ADA), (proposal, CLEO), ("fl/models/x_v0", CLEO)):
        assert describe_skipped_proposal(index, topic, user) is None


def test_an_analyst_is_not_told_to_stop_the_schedule_of_another_user():
    site = start(_Protected(requester=CLEO))
    site.requester = ADA
    site.start_experiment(experiment_id="mine")
    assert "To train a copy" in site.experiment("mine").message
