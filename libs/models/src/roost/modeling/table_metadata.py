"""Reading a table model's schema and decision rule from its metadata."""

from roost.chassis.user_errors import UsageError
from roost.protocol.round.formats.model import Model
from roost.tables import Schema, TableError, schema_from_json
from roost.tables.decision_rule import DecisionRule


def read_schema(model: Model) -> Schema:
    """Return the schema that a model stores.

    Raises:
        UsageError: If the model has no schema.
    """
    text = model.metadata.get("schema")
    if text is None:
        raise UsageError(
            "the model has no column schema: only tabular models have one "
            "(`roost model init --dataset`)"
        )
    return schema_from_json(text)


def read_decision_rule(model: Model) -> DecisionRule | None:
    """Return a tabular model's positive class and threshold; None for regression.

    Raises:
        UsageError: If the model has no schema, or the stored values are invalid.
    """
    try:
        return DecisionRule.of(read_schema(model).output.classes, model.metadata)
    except TableError as error:
        raise UsageError(f"invalid model metadata: {error}") from None
