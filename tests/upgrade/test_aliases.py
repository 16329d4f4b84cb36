"""Old module and object names are aliases of the current ones."""

import subprocess
import sys
from pathlib import Path

import pytest
from roost.chassis import import_aliases
from roost.train import _alias_hook

PROGRAMS = {
    "an old module name is the current module": """
import roost.client.connection
from roost.client.mqtt import connection
assert roost.client.connection is connection
assert connection.__spec__.name == "roost.client.mqtt.connection"
""",
    "an old exception name catches the current exception": """
from roost.client import *
from roost.client.errors import UsageError
assert UsageProblem is UsageError
""",
    "a name is aliased where a module imported it": """
from roost.client.rounds import BrokerConnection, Wire
assert Wire is BrokerConnection
""",
    "an old method name is the current method": """
from roost.client.rounds import Rounds
assert Rounds.order is Rounds.submit
""",
    "an old pickle loads": """
import pickle
error = pickle.loads(b"croost.train.errors\\nMisused\\n(Vtext\\ntR.")
import roost.train as fl
assert isinstance(error, fl.Misused) and isinstance(error, fl.TrainError)
""",
    "a function is not replaced by a module of its name": """
import roost.train as fl, roost.train.parts, roost.train.steps, roost.train.epochs
assert callable(fl.steps) and callable(fl.epochs)
""",
    "old table names are the current objects": """
from roost.tables import *
assert LIMITS is BOUND_POLICIES
assert Answers is ReadOptions
assert Imported is ImportedTable
assert Input is InputColumn
assert Label is LabelColumn
assert Note is ImportNote
assert OpenQuestions is AmbiguousTableError
assert Output is OutputColumn
assert Predict is PredictionType
assert Question is AmbiguityQuestion
assert TableProblem is TableError
assert agree is merge_schemas
assert as_one is combine_table_summaries
assert as_text is open_as_text
assert encoded is encode_table
assert encoded_record is encode_record
assert knowing_classes is add_label_classes
assert misfit is describe_schema_mismatch
""",
    "aliases load nothing": """
import sys, roost.client
assert "numpy" not in sys.modules and "roost.client.rounds" not in sys.modules
""",
}


@pytest.mark.parametrize("program", PROGRAMS.values(), ids=PROGRAMS)
def test_aliases_work_in_a_fresh_interpreter(program):
    subprocess.run([sys.executable, "-c", program], check=True)


def test_the_training_library_has_the_same_import_hook():
    """`roost.train` imports nothing else from Roost, so it has a copy."""
    original, copy = (
        Path(module.__file__).read_text().split('"""', 2)[2]
        for module in (import_aliases, _alias_hook)
    )
    assert copy == original


@pytest.mark.parametrize("first", ["roost.stats.errors", "roost.client.stats.errors"])
def test_module_moved_to_another_package_is_one_object_under_both_names(first):
    code = (
        f"import {first}, roost.client.deployment\n"
        "assert roost.client.stats.errors is roost.stats.errors\n"
        "from roost.client.stats.api import Stats\n"
        "assert Stats is roost.stats.api.Stats\n"
    )
    subprocess.run([sys.executable, "-c", code], check=True)


@pytest.mark.parametrize(
    "statement", ["from roost.client.stats import cox", "import roost.client.stats.cox as cox"]
)
def test_module_moved_into_a_subpackage_keeps_its_released_name(statement):
    code = f"{statement}\nassert cox.__name__ == 'roost.stats.time_to_event.cox'\ncox.UsageProblem"
    subprocess.run([sys.executable, "-c", code], check=True)


@pytest.mark.parametrize("first", ["roost.modeling.inference", "roost.client.modeling.inference"])
def test_the_converter_keeps_its_names_in_the_client(first):
    """The one module of `roost.client.modeling` that needs a broker stayed in the client."""
    code = (
        f"import {first}\n"
        "from roost.client.modeling import inference, trainable_models\n"
        "from roost.client.checkpoints.reading import UsageProblem\n"
        "import roost.modeling.inference\n"
        "assert inference is roost.modeling.inference and inference.ask is inference.predict_one\n"
        "assert trainable_models.layers_of is inference.layers_of\n"
    )
    subprocess.run([sys.executable, "-c", code], check=True)
