"""Loading of a published model into a script's model, for inference."""

from pathlib import Path

from roost.train.base_model import BaseModel
from roost.train.model_detection import as_model
from roost.train.tensor_exchange import check_shapes_match, check_tied


def load(model: object, file: str | Path) -> None:
    """Load a file's parameters into ``model``; tensors missing from the file are unchanged.

    Args:
        model: Any model that ``round`` accepts.
        file: A model file, as written by ``roost model pull latest -o model.safetensors``.

    Raises:
        ModelMismatchError: If the file has unknown tensors, different shapes, or different values
            for tensors that are tied in the model.
    """
    script = as_model(model)
    own = script.views()
    loaded = BaseModel.open(Path(file), script).tensors
    check_shapes_match(loaded, {name: own[name] for name in loaded if name in own}, str(file))
    check_tied(loaded, script.tied(), str(file))
    script.assign(loaded)
