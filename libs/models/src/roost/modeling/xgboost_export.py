"""Exporting boosted trees in XGBoost's JSON model format (MODEL-134)."""

import json
from collections.abc import Sequence
from itertools import accumulate, chain
from shlex import quote
from typing import Any, Final

import numpy as np
from roost.boosting.model import COLUMN, LEAF, LEFT, MISSING_LEFT, VALUE, TreeModel
from roost.chassis.user_errors import UsageError
from roost.modeling.export_options import ExportOptions
from roost.modeling.table_metadata import read_decision_rule, read_schema
from roost.modeling.tree_background import NodeStatistics, measure_nodes, read_background
from roost.modeling.tree_models import read_trained_trees
from roost.protocol.round.formats.model import Model
from roost.tables import InputColumn, OutputColumn, Schema, TableError
from roost.tables.decision_rule import DecisionRule
from roost.tables.parsing.categories import SYNONYM_PAIRS, CategoryLookup
from roost.wire.name_lists import abbreviate_names
from roost.wire.notes import Note, NoteLike

_TWO_CLASSES: Final = 2
_PLAIN_CHARACTERS: Final = str.maketrans({"[": "(", "]": ")", "<": "lt"})
_NO_PARENT: Final = 2**31 - 1
_CERTAIN_LOGIT: Final = -100.0
"""The log-odds of a second class, in a model that has only one."""


def export_xgboost(model: Model, options: ExportOptions | None = None) -> bytes:
    """Convert a tree model to a file that `xgboost.Booster` loads.

    Its nodes have covers and gains only if `options` has a background. An exposure column is not
    one of its features.

    Raises:
        UsageError: If `options` chooses a class that the model lacks, or the model does not have
            two classes.
        TableError: If the background cannot be read.
    """
    options, schema = options or ExportOptions(), read_schema(model).for_trees()
    trees, rule = read_trained_trees(model, schema), read_decision_rule(model)
    classes = _order_classes(rule, options)
    sign = 1 if classes == schema.output.classes else -1
    outputs, count = len(trees.base), len(trees.roots)
    base = [_CERTAIN_LOGIT] if len(classes) == 1 else trees.base.tolist()
    used = [at for at, column in enumerate(schema.inputs) if not column.is_exposure]
    features = _feature_names([schema.inputs[at].name for at in used], options)
    statistics = _measure_background(model, schema, trees, options)
    categories = {features[c.name]: _stored_names(c) for c in schema.inputs if c.kind == "words"}
    attributes = {"schema": schema.to_json(), "categories": json.dumps(categories)}
    if synonyms := {features[c.name]: _list_synonyms(c) for c in schema.inputs if c.yes_no}:
        attributes["synonyms"] = json.dumps(synonyms)
    if options.plain_names:
        attributes["columns"] = json.dumps(features)
    if schema.exposure is not None:
        attributes["exposure"] = schema.exposure.name
        options.note(
            f"the file predicts the rate per unit of {schema.exposure.name!r}; for the values of "
            "`roost model predict`, pass the logarithm of that column as base_margin"
        )
    if rule:
        rule = rule.overridden(options.positive, None)
        attributes = rule.store_in({**attributes, "classes": json.dumps(classes)})
    booster: dict[str, Any] = {
        "gbtree_model_param": {"num_trees": str(count), "num_parallel_tree": "1"},
        "iteration_indptr": list(range(0, count + 1, outputs)),
        "tree_info": [index % outputs for index in range(count)],
        # XGBoost's versions read `base_score` differently, so the first trees carry the base.
        "trees": [
            _tree(trees, i, base[i] if i < outputs else 0.0, sign, used, statistics)
            for i in range(count)
        ],
    }
    names = [[*categories.get(name, {}).values()] for name in features.values()]
    booster["cats"] = _category_encoding(names if categories else [])
    learner = {
        "attributes": attributes,
        "feature_names": [*features.values()],
        "feature_types": ["c" if name in categories else "float" for name in features.values()],
        "gradient_booster": {"name": "gbtree", "model": booster},
        "learner_model_param": {
            "base_score": _neutral_score(schema.output, outputs),
            "num_class": str(outputs if outputs > 1 else 0),
            "num_feature": str(len(used)),
            "num_target": "1",
        },
        "objective": _objective(schema.output, outputs),
    }
    # XGBoost does not decode `\u` escapes.
    fields = {"learner": learner, "version": [3, 1, 0]}
    return json.dumps(fields, ensure_ascii=False, separators=(",", ":")).encode()


def _measure_background(
    model: Model, schema: Schema, trees: TreeModel, options: ExportOptions
) -> NodeStatistics | None:
    """Return the nodes' statistics in the background, and warn of them; None without one."""
    if options.background is None:
        return None
    x = read_background(model, schema, options.background, notes := list[NoteLike]())
    for note in notes:
        options.note(note)
    options.note(
        Note.warning(
            f"the export reveals how many of the background's {len(x):,} rows reach each node, and "
            "such a count can single out one row; share the export only with those who may see the "
            "background"
        )
    )
    return measure_nodes(trees, x)


def _order_classes(rule: DecisionRule | None, options: ExportOptions) -> tuple[str, ...]:
    """Return the file's classes. Of two classes, XGBoost gives the probability of the second."""
    classes = rule.classes if rule else ()
    if rule is None or len(classes) != _TWO_CLASSES:
        if options.positive is not None:
            given = "every class's probability" if len(classes) > 1 else "no probability"
            raise UsageError(f"--positive needs two classes; this file gives {given}, so omit it")
        if len(classes) > 1:
            options.note(f"the file gives the probabilities of {abbreviate_names(classes)}")
        return classes
    try:
        chosen = rule.overridden(options.positive or classes[1], None).positive
    except TableError as error:
        raise UsageError(str(error)) from None
    text = f"the file gives the probability of {chosen!r}"
    if options.positive is None and chosen != rule.positive:
        options.note(
            Note.warning(
                f"{text}, but `roost model predict` gives that of {rule.positive!r}; for the "
                f"same value, add --positive {quote(rule.positive)}"
            )
        )
    else:
        options.note(text)
    return classes if chosen == classes[1] else classes[::-1]


def _feature_names(columns: Sequence[str], options: ExportOptions) -> dict[str, str]:
    """Map each column to its name in the file. `DMatrix` rejects `[`, `]` and `<` in a name."""
    names = {column: column for column in columns}
    rejected = [column for column in columns if column != column.translate(_PLAIN_CHARACTERS)]
    if rejected and options.plain_names:
        for column in rejected:
            name = column.translate(_PLAIN_CHARACTERS)
            while name in names.values():
                name += "_"
            names[column] = name
        renamed = [f"{column!r} is {names[column]!r}" for column in rejected]
        options.note(f"in the file, {abbreviate_names(renamed)}")
    elif rejected:
        options.note(
            Note.warning(
                f"XGBoost's DMatrix rejects the column {rejected[0]!r}, because of `[`, `]` "
                "or `<`; add --plain-names to replace those characters"
            )
        )
    return names


def _stored_names(column: InputColumn) -> dict[str, str]:
    """Map each category to an ASCII name, since XGBoost 3.2 truncates other names from pandas.

    A column without categories gets a placeholder, which XGBoost needs.
    """
    return {word: word.encode("unicode_escape").decode() for word in column.words or ("?",)}


def _list_synonyms(column: InputColumn) -> dict[str, str]:
    """Map each lowercase word that `predict` accepts in a reconciled column to its stored name."""
    lookup, stored = CategoryLookup(column.words, column.yes_no), _stored_names(column)
    words = sorted({word.lower() for word in chain(column.words, *SYNONYM_PAIRS)})
    return {w: stored[column.words[at]] for w in words if (at := lookup.index_of(w)) is not None}


def _category_encoding(names_by_column: list[list[str]]) -> dict[str, Any]:
    """Store the categories' names, with which XGBoost 3.1 and later recode a data frame."""
    return {
        "enc": [_encode_names(names) for names in names_by_column],
        "feature_segments": [0, *accumulate(map(len, names_by_column))] if names_by_column else [],
        "sorted_idx": [
            index
            for names in names_by_column
            for index in sorted(range(len(names)), key=names.__getitem__)
        ],
    }


def _encode_names(names: list[str]) -> dict[str, list[int]]:
    """Encode one column's ASCII category names as their bytes and offsets."""
    content = list("".join(names).encode())
    return {
        "offsets": [0, *accumulate(map(len, names))] if names else [],
        # XGBoost 3.5 warns unless it finds `utf8_bytes`, and earlier versions require `values`.
        "utf8_bytes": content,
        "values": content,
    }


def _neutral_score(label: OutputColumn, outputs: int) -> str:
    """Return the `base_score` whose margin is 0."""
    if label.link is not None:
        return "1E0"
    return "5E-1" if label.classes and outputs == 1 else "0E0"


def _objective(label: OutputColumn, outputs: int) -> dict[str, Any]:
    if label.link is not None:
        if (power := label.link.variance_power or 1) == 1:
            return {"name": "count:poisson", "poisson_regression_param": {"max_delta_step": "0.7"}}
        parameters = {"tweedie_variance_power": str(power)}
        return {"name": "reg:tweedie", "tweedie_regression_param": parameters}
    if outputs > 1:
        return {"name": "multi:softprob", "softmax_multiclass_param": {"num_class": str(outputs)}}
    name = "binary:logistic" if label.classes else "reg:squarederror"
    return {"name": name, "reg_loss_param": {"scale_pos_weight": "1"}}


def _tree(
    trees: TreeModel,
    index: int,
    offset: float,
    sign: int,
    features: Sequence[int],
    statistics: NodeStatistics | None,
) -> dict[str, Any]:
    """Convert one tree, in breadth-first order, as `sign * (leaf + offset)`.

    `features` are the indexes of the model's inputs that the file has.
    """
    order, parents = [int(trees.roots[index])], [_NO_PARENT]
    rows: list[tuple[int, float, int, int, int, int]] = []
    category_sets: dict[int, list[int]] = {}
    for position, source in enumerate(order):
        node = trees.nodes[source]
        if node[COLUMN] == LEAF:
            rows.append((0, sign * float(np.float32(float(node[VALUE]) + offset)), 0, -1, -1, 0))
            continue
        children, default_left = [int(node[LEFT]), int(node[LEFT]) + 1], int(node[MISSING_LEFT])
        if listed := [int(category) for category in trees.left_categories(node)]:
            category_sets[position] = listed
            # XGBoost sends the listed categories right.
            children, default_left = children[::-1], 1 - default_left
        column, left = features.index(int(node[COLUMN])), len(order)
        rows.append((column, float(node[VALUE]), default_left, left, left + 1, int(bool(listed))))
        order.extend(children)
        parents += [position, position]
    keys = "split_indices split_conditions default_left left_children right_children split_type"
    sizes = [len(listed) for listed in category_sets.values()]
    weights = gains = covers = np.zeros(len(rows))
    if statistics is not None:
        weights = sign * (statistics.means[order] + offset)
        gains, covers = statistics.gains[order], statistics.covers[order]
    return {
        "id": index,
        **dict(zip(keys.split(), zip(*rows, strict=True), strict=True)),
        "parents": parents,
        "base_weights": weights.tolist(),
        "loss_changes": gains.tolist(),
        "sum_hessian": covers.tolist(),
        "categories": [category for listed in category_sets.values() for category in listed],
        "categories_nodes": list(category_sets),
        "categories_segments": [0, *accumulate(sizes)][:-1],
        "categories_sizes": sizes,
        "tree_param": {
            "num_nodes": str(len(rows)),
            "num_feature": str(len(features)),
            "num_deleted": "0",
            "size_leaf_vector": "1",
        },
    }
