"""Extending a table model by new classes or categories, and rescaling inputs (TABLE-070 ff.)."""

import json
import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final, Literal, NamedTuple, Protocol, TypeAlias

import numpy as np
from numpy.typing import NDArray
from roost.tables.decision_rule import POSITIVE_CLASS_KEY, THRESHOLD_KEY, guess_event_class
from roost.tables.diagnostics import TableError
from roost.tables.parsing.categories import CategoryLookup, canonical_spellings
from roost.tables.parsing.columns import MAX_CATEGORIES
from roost.tables.public_columns import COLUMNS_KEY, DataDictionary, PublicColumns
from roost.tables.rescaling import (
    find_present_scaling,
    find_recoding,
    rescale_moments,
    rescale_network,
)
from roost.tables.schemas.merge import is_table_summary, pool_moments, sort_categories
from roost.tables.schemas.reconciliation import has_other_class_coding, restate_summary
from roost.tables.schemas.schema import InputColumn, Schema, schema_from_json
from roost.wire.name_lists import abbreviate_names

MAX_CLASSES: Final = 100
"""A label that grows beyond this is probably an id or a measurement."""
OUTGROWN_RATIO: Final = 3.0
"""An input has outgrown its scale if its typical scaled value is larger than this."""
NEW_CLASSES_KEY: Final = "new_classes"
"""The metadata with the latest added classes and the extended version, as JSON (EXP-077)."""
_NODES: Final = "trees.nodes"
_CATEGORIES: Final = "trees.categories"
Tensors: TypeAlias = Mapping[str, NDArray[Any]]
_Summary: TypeAlias = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class Extension:
    """The changes that a table model needs. It is false if there are none.

    Attributes:
        classes: The classes to add.
        scalings: The new mean and scale, by input name.
        categories: The categories to add, by input name. Only boosted trees can get them.
        is_refit: Whether the scalings are those of the present rows (TABLE-081), instead of a
            user's or those that accompany a new class (TABLE-072).
    """

    classes: tuple[str, ...] = ()
    scalings: Mapping[str, tuple[float, float]] = field(default_factory=dict)
    categories: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    is_refit: bool = False

    def __bool__(self) -> bool:
        return bool(self.classes or self.scalings or self.categories)

    def describe(self) -> str:
        """Describe the changes as a clause, such as `adds the class jam`."""
        noun = "class" if len(self.classes) == 1 else "classes"
        added = [f"adds the {noun} {', '.join(self.classes)}"] if self.classes else []
        for name, words in self.categories.items():
            noun = "category" if len(words) == 1 else "categories"
            shown = abbreviate_names(words)
            added.append(f"adds the {noun} {shown} to {name}")
        rescaled = [f"rescales {', '.join(self.scalings)}"] if self.scalings else []
        return " and ".join((*added, *rescaled))


class ExtensionRules(Protocol):
    """The rules of a model's type for following the devices' tables."""

    @property
    def surveyed_origins(self) -> frozenset[str]:
        """The results of `schema_origin` with which devices may be surveyed."""

    @property
    def scales_inputs(self) -> bool:
        """Whether the model standardizes its inputs."""

    @property
    def gains_categories(self) -> bool:
        """Whether its categorical inputs can get new categories."""


class SurveyScope(NamedTuple):
    """The parts of a table model that a survey could extend; by default, none.

    Attributes:
        classes: The model's number of classes; 0 unless it is a classifier.
        extensible_inputs: The inputs that can get new categories.
        needs_statistics: Whether a new class could rescale an input.
        is_private: Whether devices withhold their classes from the model.
        is_extended: Whether the model has gained a class since it was created.
        has_scales: Whether it has a standardized input, which retraining could rescale.
    """

    classes: int = 0
    extensible_inputs: tuple[str, ...] = ()
    needs_statistics: bool = False
    is_private: bool = False
    is_extended: bool = False
    has_scales: bool = False


def read_survey_scope(metadata: Mapping[str, Any], rules: ExtensionRules) -> SurveyScope:
    """Return what a survey could add to the table model that has this metadata."""
    schema = schema_from_json(metadata["schema"])
    return SurveyScope(
        len(schema.output.classes),
        categorical_inputs(schema) if rules.gains_categories else (),
        needs_statistics(schema, is_scaled=rules.scales_inputs),
        schema_origin(metadata) not in rules.surveyed_origins,
        schema.is_extended,
        rules.scales_inputs and any(column.kind != "words" for column in schema.inputs),
    )


def find_new_classes(schema: Schema, names: Iterable[Sequence[str]]) -> tuple[str, ...]:
    """Return the classes in any of the lists that a classifier lacks, with one spelling each."""
    return _find_new_names(schema.output.classes, names)


def find_new_categories(
    schema: Schema, columns: Iterable[tuple[str, Sequence[str]]]
) -> dict[str, tuple[str, ...]]:
    """Return the categories that each input lacks, given pairs of a column and its categories."""
    listed = [*columns]
    return {
        column.name: new
        for column in schema.inputs
        if column.kind == "words"
        if (new := _find_new_names(column.words, (w for name, w in listed if name == column.name)))
    }


def categorical_inputs(schema: Schema) -> tuple[str, ...]:
    """Return the names of the inputs that have categories."""
    return tuple(column.name for column in schema.inputs if column.kind == "words")


def _find_new_names(present: Sequence[str], names: Iterable[Sequence[str]]) -> tuple[str, ...]:
    known = CategoryLookup(present)
    lists = [[name for name in own if known.index_of(name) is None] for own in names]
    spelling = canonical_spellings([*lists, present], [False] * (len(lists) + 1))
    new = {spelling[name] for own in lists for name in own}
    return sort_categories(new.difference(present))


def schema_origin(metadata: Mapping[str, Any]) -> Literal["plain", "private", "public"]:
    """Return how a table model got its columns, on which its type bases the right to survey.

    Returns:
        `plain` for a query without privacy protection, `private` for a query with it, and `public`
        for a dictionary or a sample.
    """
    if schema_from_json(metadata["schema"]).source is None:
        return "plain"
    return "public" if COLUMNS_KEY in metadata else "private"


def needs_statistics(schema: Schema, *, is_scaled: bool) -> bool:
    """Return whether a new class could rescale an input, so that a survey needs statistics."""
    can_rescale = is_scaled and schema.source is None
    return can_rescale and any(_is_unlearned(schema, column) for column in schema.inputs)


def _is_unlearned(schema: Schema, column: InputColumn) -> bool:
    """Return whether a numeric input had no effect to learn: it, or the label, was constant."""
    is_numeric = column.kind not in ("words", "yes/no")
    return column.is_unscaled or (is_numeric and len(schema.output.classes) == 1)


def plan_extension(
    schema: Schema,
    surveys: Iterable[_Summary],
    *,
    is_scaled: bool,
    rescales: bool = False,
    has_all_devices: bool = True,
) -> Extension:
    """Decide how a model must change to fit the devices' tables.

    An MLP gets new classes and scales. Trees also get the inputs' new categories (TABLE-078).

    Args:
        schema: The model's schema.
        surveys: Each device's common classes and rounded statistics. Malformed surveys, and those
            of tables with another label, are ignored.
        is_scaled: Whether the model scales its inputs, which trees do not.
        rescales: Whether the scales follow the present rows. Otherwise they change only with a new
            class.
        has_all_devices: Whether each device that trains has a survey. Otherwise no scale shrinks.
    """
    known, surveys = schema.output.classes, [*map(_with_label_statistics, surveys)]
    surveys = [restate_summary(schema, s) if is_table_summary(s) else s for s in surveys]
    tables = [
        table
        for table in surveys
        if is_table_summary(table) and table["output"]["name"] == schema.output.name
        if (table["output"]["kind"] == "classes") == bool(known)
        if not (known and has_other_class_coding(table["output"]["classes"], known))
    ]
    classes = find_new_classes(schema, (table["output"]["classes"] for table in tables if known))
    if rescales and is_scaled:
        present = (
            (c, find_present_scaling(c, own, may_shrink=has_all_devices))
            for c, own in _numeric_inputs(schema, tables)
        )
        return Extension(classes, {c.name: new for c, new in present if new}, is_refit=True)
    if not (classes and needs_statistics(schema, is_scaled=is_scaled)):
        columns = (
            pair for table in surveys if not is_scaled for pair in _categories(schema, table)
        )
        return Extension(classes, categories=find_new_categories(schema, columns))
    scalings = {
        column.name: scaling
        for column, statistics in _numeric_inputs(schema, tables)
        if _is_unlearned(schema, column) and (scaling := _rescale(column, statistics, len(known)))
    }
    return Extension(classes, scalings)


def _with_label_statistics(survey: _Summary) -> _Summary:
    """Make a regression's survey a valid summary. A survey has no statistics of the label."""
    try:
        return {**survey, "output": {"sum": 0, "squares": 0, "count": 0, **survey["output"]}}
    except (KeyError, TypeError):
        return survey


def plan_dictionary_extension(
    schema: Schema, scope: SurveyScope, dictionary: DataDictionary | None
) -> Extension:
    """Return the classes and categories of a dictionary that a model lacks, and can get."""
    levels = {column.name: column.levels for column in dictionary.columns} if dictionary else {}
    classes = [levels.get(schema.output.name, ())] if scope.classes else []
    categories = find_new_categories(schema, levels.items() if scope.extensible_inputs else ())
    return Extension(find_new_classes(schema, classes), categories=categories)


def _categories(schema: Schema, survey: _Summary) -> list[tuple[str, Sequence[str]]]:
    """Return a survey's categories by column; none if it is malformed or has another label."""
    try:
        label = {"name": survey["output"]["name"], "kind": "classes", "classes": ()}
        columns = [column for column in survey["inputs"] if column["kind"] == "words"]
    except (KeyError, TypeError):
        return []
    is_valid = is_table_summary({"inputs": columns, "output": label})
    if not (is_valid and label["name"] == schema.output.name):
        return []
    return [(column["name"], column["words"]) for column in columns]


def _numeric_inputs(
    schema: Schema, tables: Sequence[_Summary]
) -> Iterator[tuple[InputColumn, list[_Summary]]]:
    """Yield each numeric input that devices have values of, with their statistics."""
    by_name = [{column["name"]: column for column in table["inputs"]} for table in tables]
    for column in schema.inputs:
        statistics = [
            own
            for columns in by_name
            if (own := columns.get(column.name)) and own["kind"] != "words" and own["count"]
            if own.get("unit", "") == column.unit or not column.unit
        ]
        if statistics and column.kind != "words":
            yield column, statistics


def _rescale(
    column: InputColumn, statistics: Sequence[_Summary], classes: int
) -> tuple[float, float] | None:
    """Return an input's new mean and scale, or None if the present ones still serve."""
    mean, deviation = pool_moments(statistics)
    if not 0 < deviation < math.inf:  # The rounded mean of a constant is not its value.
        return None
    if classes == 1:  # The model has learned nothing about its inputs.
        return mean, deviation
    distance = math.hypot(deviation, mean - column.mean)
    # The mean stays, so rows with the formerly constant value keep their predictions.
    return (column.mean, distance) if distance > OUTGROWN_RATIO * column.scale else None


def require_two_classes(schema: Schema, extension: Extension) -> None:
    """Raise `TableError` if an extension would leave a model with too many classes for an AUC."""
    if extension.classes and len((*schema.output.classes, *extension.classes)) > 2:  # noqa: PLR2004
        raise TableError(
            f"{schema.output.name} has the new class {extension.classes[0]}, but AUC needs two "
            "classes; start the experiment with another objective"
        )


def extend_model(
    tensors: Tensors,
    metadata: Mapping[str, Any],
    extension: Extension,
    untrained_trees: Callable[[int, int], Tensors] | None = None,
    *,
    parent: int | None = None,
    holds_moments: bool = False,
) -> tuple[dict[str, NDArray[Any]], dict[str, Any]]:
    """Return the tensors and metadata of a table model with an extension applied.

    An MLP keeps its weights, and predicts no new class until it is trained. Trees stay unless they
    get a class: new categories are appended, and follow missing values as they did before.

    Args:
        tensors: The model's tensors.
        metadata: Its metadata, which holds the schema.
        extension: The changes.
        untrained_trees: For boosted trees, returns the tensors of an untrained model, given the
            numbers of inputs and classes. None for an MLP.
        parent: The model's version number, or None if it has none.
        holds_moments: Whether the model is a detector, whose tensors are its inputs' moments.

    Raises:
        TableError: If the model is not a table model, or would have too many classes or categories.
    """
    schema = schema_from_json(metadata.get("schema", ""))
    before = schema.output.classes
    after = _order_classes(before, extension.classes) if extension.classes else before
    if extension.classes and len(after) > MAX_CLASSES:
        raise TableError(
            f"{schema.output.name} would have {len(after)} classes, but an extended model can have "
            f"{MAX_CLASSES}; if it is a number, import it with --predict number for a new model"
        )
    if holds_moments:
        tensors = rescale_moments(tensors, find_recoding(schema.inputs, extension.scalings))
    elif extension.is_refit:
        tensors = rescale_network(tensors, find_recoding(schema.inputs, extension.scalings))
    elif untrained_trees is None:
        tensors = _compensate_scales(tensors, schema, extension)
    elif extension.categories and _NODES in tensors:
        tensors = _route_new_categories(tensors, schema, extension)
    inputs = tuple(_with_categories(_with_scaling(c, extension), extension) for c in schema.inputs)
    output, is_extended = replace(schema.output, classes=after), after != before
    schema = Schema(inputs, output, schema.source, is_extended or schema.is_extended)
    extended = {**metadata, "schema": schema.to_json()}
    if COLUMNS_KEY in metadata and (extension.classes or extension.categories):
        columns = PublicColumns.from_json(metadata[COLUMNS_KEY])
        features = tuple(
            replace(column, levels=(*column.levels, *extension.categories.get(column.name, ())))
            for column in columns.features
        )
        label = replace(columns.label, levels=after)
        extended[COLUMNS_KEY] = replace(columns, features=features, label=label).to_json()
    if not extension.classes:
        return dict(tensors), extended
    extended = _with_decision_rule(extended, before, after)
    added = {name: index for index, name in enumerate(after) if name not in before}
    extended[NEW_CLASSES_KEY] = json.dumps({"classes": added, "parent": parent})
    if untrained_trees is not None:
        return dict(untrained_trees(len(inputs), len(after))), extended
    return _add_outputs(tensors, before, after), extended


def _order_classes(before: Sequence[str], new: Sequence[str]) -> tuple[str, ...]:
    """Sort the classes. Of two, the positive one is second, because metrics describe that index."""
    after = sort_categories({*before, *new})
    is_binary = len(before) == len(new) == 1
    return after[::-1] if is_binary and (guess_event_class(after) or new[0]) == after[0] else after


def _with_categories(column: InputColumn, extension: Extension) -> InputColumn:
    new = extension.categories.get(column.name, ())
    if new and (count := len(column.words) + len(new)) > MAX_CATEGORIES:
        raise TableError(
            f"{column.name} would have {count:,} categories, but an extended model can have "
            f"{MAX_CATEGORIES:,}; train a model with a new name"
        )
    return replace(column, words=(*column.words, *new))


def _route_new_categories(tensors: Tensors, schema: Schema, extension: Extension) -> Tensors:
    """Send new categories in each split's direction for missing values (MODEL-131)."""
    nodes, listed = tensors[_NODES].copy(), list[float]()
    for node in nodes:
        index, value, _, missing_left, start, count = node.tolist()
        if index < 0:  # A leaf.
            continue
        column = schema.inputs[int(index)]
        left = tensors[_CATEGORIES][int(start) : int(start + count)].tolist()
        if new := extension.categories.get(column.name):
            known = len(column.words)
            left = left or [category for category in range(known) if category < value]
            left.extend(range(known, known + len(new)) if missing_left else ())
        node[-2:] = len(listed), len(left)
        listed += left
    return {**tensors, _NODES: nodes, _CATEGORIES: np.array(listed or [0], np.float32)}


def _with_scaling(column: InputColumn, extension: Extension) -> InputColumn:
    mean, scale = extension.scalings.get(column.name, (column.mean, column.scale))
    return replace(column, mean=mean, scale=scale)


def _compensate_scales(tensors: Tensors, schema: Schema, extension: Extension) -> Tensors:
    """Multiply a rescaled input's weights by the ratio of its scales, to retain their effect."""
    ratios = [
        1.0
        if _is_unlearned(schema, column)
        else _with_scaling(column, extension).scale / column.scale
        for column in schema.inputs
        for _ in range(column.width)
    ]
    weight = tensors["layers.0.weight"]
    return {**tensors, "layers.0.weight": (weight * ratios).astype(weight.dtype)}


def _with_decision_rule(
    metadata: Mapping[str, Any], before: Sequence[str], after: Sequence[str]
) -> dict[str, Any]:
    """Retain the positive class and its threshold. A model of one class had no use for either."""
    if len(before) > 1:
        return {POSITIVE_CLASS_KEY: before[-1], **metadata}
    newest = [name for name in after if name not in before][-1]
    others = {key: value for key, value in metadata.items() if key != THRESHOLD_KEY}
    return {**others, POSITIVE_CLASS_KEY: guess_event_class(after) or newest}


def _add_outputs(
    tensors: Tensors, before: Sequence[str], after: Sequence[str]
) -> dict[str, NDArray[Any]]:
    """Give the last layer a row for each new class, whose score is below the others' mean."""
    layer = f"layers.{len(tensors) // 2 - 1}"
    weight, bias = tensors.get(f"{layer}.weight"), tensors.get(f"{layer}.bias")
    if weight is None or bias is None or not len(weight) == len(bias) == len(before):
        raise TableError("only an MLP or boosted trees that predict classes can get a new class")
    rows = np.column_stack((weight, bias))
    if len(before) == 1:  # Its only output was the log-odds of any other class.
        rows, new = -rows / 2, rows[0] / 2
    else:
        new = rows.mean(axis=0)
        new[-1] -= 1
    rows = np.stack([rows[before.index(name)] if name in before else new for name in after])
    return {**tensors, f"{layer}.weight": rows[:, :-1].copy(), f"{layer}.bias": rows[:, -1].copy()}
