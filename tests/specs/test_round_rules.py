"""Rules of the round protocol that are about names and numbers."""

import re

import pytest
from pydantic import TypeAdapter, ValidationError
from roost.chassis.runner.states import EntityStates
from roost.coordinator.core.external_state import RetentionLimits
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.reports import state_message
from roost.coordinator.core.round.state import Policy, Round
from roost.coordinator.core.state_changes import StateChanges
from roost.coordinator.settings import CoordinatorSettings
from roost.model_server.settings import ModelServerSettings
from roost.protocol.round.formats.model import MAX_DEPTH
from roost.protocol.round.formats.tensorfile import MAX_TENSORS
from roost.protocol.round.messages import MAX_PARTICIPANTS, ModelName, RoundState, RoundStatus
from roost.protocol.round.topics import MODEL, MODEL_INDEX, MODEL_PUBLISH, MODEL_ROLLBACK


@pytest.mark.parametrize("name", ["global_model", "m", "a_b_c_d", "digits-2", "X" * 32])
def test_valid_model_names_are_accepted(name: str) -> None:
    """A name has up to four words of letters, digits and dashes, joined by underscores.

    MODEL-001.
    """
    assert TypeAdapter(ModelName).validate_python(name) == name
    topic = MODEL.format(name=name, version=12)
    assert topic == f"fl/models/{name}_v12"
    assert MODEL.match(topic) == {"name": name, "version": "12"}


@pytest.mark.parametrize("name", ["", "_a", "a_", "a__b", "a_b_c_d_e", "-a", "a.b", "a/b", "a:b"])
def test_invalid_model_names_are_rejected(name: str) -> None:
    """MODEL-001."""
    with pytest.raises(ValidationError):
        TypeAdapter(ModelName).validate_python(name)


def test_model_topic_does_not_match_index_or_request_topics() -> None:
    """MODEL-001."""
    for topic in (MODEL_INDEX, MODEL_PUBLISH, MODEL_ROLLBACK):
        assert MODEL.match(topic.template) is None


def test_round_limits_and_defaults_match_the_spec() -> None:
    """ROUND-001, ROUND-034, MODEL-035."""
    assert MAX_PARTICIPANTS == 10_000
    assert MAX_TENSORS == 32_768
    assert MAX_DEPTH == 8
    fields = CoordinatorSettings.model_fields
    assert fields["keep_rounds"].default == 200
    assert fields["keep_updates"].default == 5
    assert fields["outcome_expiry_s"].default == 7 * 86_400
    assert ModelServerSettings.model_fields["keep_versions"].default == 50


def test_model_version_has_at_most_nine_digits() -> None:
    """MODEL-001."""
    assert re.fullmatch(r"fl/models/\w+_v999999999", MODEL.format(name="m", version=999_999_999))
    with pytest.raises(ValueError, match="are not valid ids for the topic"):
        MODEL.format(name="m", version=1_000_000_000)


def test_round_state_lists_at_most_fifty_missing_participants() -> None:
    """The limit keeps the retained state small with thousands of participants (ROUND-030)."""
    invited = tuple(f"p{number}" for number in range(60))
    changes = StateChanges(EntityStates(), RetentionLimits())
    round_ = Round("r", "0" * 64, "fl/models/m_v1", Policy(60), RoundStatus.OPEN, 0.0)
    context = RoundContext(changes, round_, 1.0)
    context.invite(invited)
    state = RoundState.decode(state_message(context, 60.0).payload)
    assert state.missing == invited[:50]
    assert state.participants == 60
