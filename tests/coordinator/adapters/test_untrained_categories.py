"""A round warns of a public sample's categories that no device has (TABLE-020)."""

import numpy as np
import pytest
from roost.coordinator.adapters.untrained_categories import find_untrained_categories
from roost.coordinator.core.events import UntrainedCategories
from roost.coordinator.core.round.state import Policy
from roost.coordinator.core.round.training_warnings import untrained_categories_warning
from roost.protocol.round.messages import RoundPolicy, UpdateType
from roost.tables.schemas.schema import InputColumn, OutputColumn, Schema, SchemaSource
from safetensors.numpy import save_file

INPUTS = (
    InputColumn("age"),
    InputColumn("sex", "words", words=("F", "M")),
    InputColumn("ward", "words", words=("a", "b")),
)
PUBLIC = Schema(INPUTS, OutputColumn("y"), SchemaSource.PUBLIC).to_json()
UNTRAINED = (
    UntrainedCategories("sex", ("F", "M"), is_whole_column=True),
    UntrainedCategories("ward", ("b",), is_whole_column=False),
)


def compare(folder, trained=(1, 0, 0, 1, 0), schema=PUBLIC, neurons=8, decay=1.0):
    before, step = np.random.default_rng(0).uniform(-1, 1, (2, neurons, 5))
    for name, weights in (("before", before), ("after", decay * before + 0.01 * step * trained)):
        save_file({"layers.0.weight": weights.astype("f4")}, folder / name, {"schema": schema})
    return find_untrained_categories(folder / "before", folder / "after")


@pytest.mark.parametrize("options", [{}, {"decay": 0.9}, {"neurons": 1}])
def test_categories_without_a_gradient_are_found(tmp_path, options):
    assert compare(tmp_path, **options) == UNTRAINED


@pytest.mark.parametrize("trained", [0, 1])
def test_nothing_is_found_if_all_inputs_or_none_were_trained(tmp_path, trained):
    assert compare(tmp_path, trained) == ()


@pytest.mark.parametrize(
    "schema", ["", "[]", PUBLIC.replace("public", "rounded"), PUBLIC.replace('"b"', '"b","c"')]
)
def test_other_schemas_are_ignored(tmp_path, schema):
    assert compare(tmp_path, schema=schema) == ()


def test_later_rounds_name_only_whole_columns():
    assert ": 'sex' ('F', 'M'), 'ward' ('b')." in untrained_categories_warning(
        UNTRAINED, 0, Policy()
    )
    assert ": 'sex' ('F', 'M')." in untrained_categories_warning(UNTRAINED, 1, Policy())
    assert untrained_categories_warning(UNTRAINED[1:], 1, Policy()) is None


@pytest.mark.parametrize("update_type", [UpdateType.I8, "topk:0.05"])
def test_compression_that_drops_small_changes_causes_no_warning(update_type):
    policy = Policy.of(RoundPolicy.model_construct(k_of_n=1, update_type=update_type))
    assert untrained_categories_warning(UNTRAINED, 0, policy) is None
