"""The declarations of the model types, and the decision whether devices may be surveyed."""

import pytest
from roost.protocol.round.feature_compatibility import Feature, RoundOption, request_options
from roost.protocol.round.fit_progress import FitStatus
from roost.protocol.round.messages import ExperimentState, ExperimentStatus, ModelVersion
from roost.protocol.round.model_types.detector import DETECTOR
from roost.protocol.round.model_types.mlp import MLP
from roost.protocol.round.model_types.registry import (
    MODEL_TYPES,
    describe_round_progress,
    find_base_conflict,
    find_model_type,
    table_architectures,
)
from roost.protocol.round.model_types.survey import may_survey
from roost.protocol.round.model_types.trees import TREES

FIT = {"architecture": "trees"}
STORED_FIT = {**FIT, "histogram_image": "blob:stats", "update_type": "sum"}


@pytest.mark.parametrize(
    ("fields", "is_allowed"),
    [
        ({}, True),
        ({"update_type": "sum"}, False),
        ({"sum_of": 3}, False),
        ({"epsilon": 3}, False),
        ({"hyperparams": {"dp_sgd": {}}}, False),
        (FIT, True),
        ({**FIT, "update_type": "sum"}, False),
        ({**FIT, "sum_of": 3}, False),
        ({**FIT, "sum_of": 2, "unmasked_histograms": True}, True),
        (STORED_FIT, True),
        ({**STORED_FIT, "sum_of": 3}, False),
    ],
)
def test_a_survey_stops_if_the_user_asks_for_privacy(fields, is_allowed):
    """The secure sum that a stored fit has by default is not such a request (TABLE-071)."""
    assert may_survey(fields) is is_allowed


def test_the_model_or_an_owner_can_also_stop_a_survey():
    """TABLE-071."""
    assert not may_survey({}, model_allows=False)
    assert not may_survey({}, has_owner_terms=True)


@pytest.mark.parametrize(
    ("fields", "option"),
    [
        ({"strategy": "mine"}, RoundOption.STRATEGY),
        ({"strategy_settings": {"lr": 1}}, RoundOption.STRATEGY),
        ({"participants_per_round": 2}, RoundOption.SAMPLING),
        ({"choose": "fair"}, RoundOption.CHOICE),
        ({"sum_encoding": "wide"}, RoundOption.SUM_ENCODING),
        ({"on_timeout": "aggregate"}, RoundOption.PARTIAL_AGGREGATION),
        ({"k_of_n": 1, "participants": ["a", "b"]}, RoundOption.PARTIAL_QUORUM),
    ],
)
def test_trees_reject_each_round_option_and_name_its_flag(fields, option):
    """COMPAT-006."""
    assert request_options(fields) == {option}
    assert TREES.find_conflict(fields).endswith(f"leave out {option.option}")


def test_the_conflicts_of_trees_do_not_apply_to_their_evaluation():
    """COMPAT-006."""
    fields = {"measure_on": "all", "k_of_n": 1, "participants": ["a", "b"]}
    assert find_base_conflict(ModelVersion.model_construct(architecture="trees"), fields) is None


def test_a_detector_recommends_secure_aggregation_instead_of_noise():
    """SERIES-024."""
    assert "--sum-of instead of --epsilon" in DETECTOR.find_conflict({}, {Feature.DP})


def test_no_type_declares_a_feature_twice():
    for model_type in MODEL_TYPES:
        options = [option for conflict in model_type.conflicts for option in conflict.options]
        assert len({*options, *model_type.notes}) == len(options) + len(model_type.notes)


def test_an_unknown_architecture_has_the_rules_of_a_scripts_model():
    unknown = find_model_type("from-a-later-release")
    assert (unknown.is_built_in, unknown.extension, unknown.scales_inputs) == (False, None, True)
    assert unknown.find_conflict({"epsilon": 1}) is None
    assert unknown.default_rounds({}) == 10
    assert unknown.describe_start("m@3").startswith("continues m@3")


def test_trees_are_a_choice_for_tables_and_are_fitted_once_without_a_schedule():
    assert table_architectures() == ["mlp", "trees"]
    assert (TREES.default_rounds({}), TREES.default_rounds({"cron": "0 2 * * *"})) == (1, 10)
    assert TREES.describe_start("m@3").startswith("fits new trees")


def test_only_a_running_fit_has_progress_within_its_round():
    state = ExperimentState(
        experiment_id="e",
        state=ExperimentStatus.RUNNING,
        rounds=1,
        rounds_completed=0,
        current_round="e:0001",
    )
    assert describe_round_progress(state) is None
    fitting = state.model_copy(update={"fit": FitStatus()})
    assert describe_round_progress(fitting) == "choosing the bins"


def test_other_types_leave_an_owners_terms_to_the_common_checks():
    assert MLP.required_partners(None, "rows", None) == []
    assert MLP.find_owner_refusal(None, "rows", None, ["a"]) is None


def test_trees_that_get_a_class_become_untrained():
    """TABLE-070."""
    assert TREES.extension.untrained_tensors(4, 3)["trees.base"].tolist() == [0, 0, 0]
