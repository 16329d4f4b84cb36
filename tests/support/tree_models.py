"""Random tree models, and rows that reach the edge cases of their splits."""

import csv
from dataclasses import replace

import numpy as np
from roost.boosting.model import COLUMN, LEAF, TreeModel, output_count
from roost.protocol.round.formats.model import Model, ModelFormat
from roost.tables import InputColumn, OutputColumn, Schema
from roost.tables.schemas.schema import LogLink

THRESHOLDS = (-2.5, 0.0, 0.1, 7.3, 19.0)
INPUTS = (
    InputColumn("heat [°C]", mean=5, scale=4),
    InputColumn("pump", "words", words=("Süd", "A", "a\\b", "Nord")),
    InputColumn("open", "yes/no", mean=0.5, scale=0.5),
    InputColumn("ward", "words", words=tuple(f"w{n}" for n in range(40, 0, -1))),
    InputColumn("note", "words"),
)
OUTPUTS = {
    "binary": OutputColumn("state", ("ok", "worn")),
    "multiclass": OutputColumn("state", ("ok", "worn", "broken")),
    "regression": OutputColumn("state", mean=3, scale=0.01),
}


def random_trees(output, rounds=4, depth=4, inputs=INPUTS):
    """Return a model that splits on every column with values."""
    random, outputs = np.random.default_rng(0), output_count(len(output.classes))
    usable = [at for at, column in enumerate(inputs) if column.width]
    nodes, roots, categories = [], [], []
    for tree in range(rounds * outputs):
        roots.append(len(nodes))
        levels = [depth if tree == 1 else 0]
        for level in levels:
            if level == depth or (level > 1 and random.random() < 0.2):
                nodes.append([LEAF, random.normal(0, 0.5), 0, 0, 0, 0])
                continue
            column = inputs[at := random.choice(usable)]
            count = random.integers(1, column.width + 1) if column.words else 0
            value = 1 if column.kind == "yes/no" else random.choice(THRESHOLDS)
            left = roots[-1] + len(levels)
            nodes.append([at, value, left, random.integers(2), len(categories), count])
            categories += sorted(random.permutation(len(column.words))[:count])
            levels.extend([level + 1] * 2)
    importance = np.arange(len(inputs)) / sum(range(len(inputs)))
    arrays = random.normal(size=outputs), roots, nodes, categories or [0], importance
    trees = TreeModel(*(np.array(array, np.float32) for array in arrays))
    metadata = {"architecture": "trees", "schema": Schema(inputs, output).to_json()}
    return Model(ModelFormat.SAFETENSORS, trees.to_tensors(), metadata)


def random_rows(count=300):
    """Return rows with missing values, unknown categories, and numbers at and beside thresholds."""
    random = np.random.default_rng(1)
    below = [float(np.nextafter(np.float32(value), np.float32(-99))) for value in THRESHOLDS]
    choices = (
        [None, *THRESHOLDS, *(value for value in below if abs(value) > 1e-9), 25.0],
        [None, "West", *INPUTS[1].words],
        [None, "yes", "no"],
        [None, "w99", *INPUTS[3].words],
        [None, "rare", "other"],
    )
    rows = [
        {
            c.name: values[random.integers(len(values))]
            for c, values in zip(INPUTS, choices, strict=True)
        }
        for _ in range(count - 1)
    ]
    return [*rows, dict.fromkeys(rows[0])]


def expected_outputs(model, output, rows):
    """Return each row's class probabilities or predicted number, without Roost's table encoding."""

    def encode(column, value):
        if column.kind == "words":
            return column.words.index(value) if value in column.words else np.nan
        return {None: np.nan, "yes": 1, "no": 0}.get(value, value)

    x = np.array([[encode(column, row[column.name]) for column in INPUTS] for row in rows])
    margins = TreeModel.from_tensors(model.tensors).margins(x)
    if not output.classes:
        return margins[:, 0]
    odds = np.exp(np.pad(margins, ((0, 0), (len(output.classes) - margins.shape[1], 0))))
    return odds / odds.sum(axis=1, keepdims=True)


def write_csv(path, rows):
    """Write rows with an id, so that none is blank, and their columns in reverse order."""
    with path.open("w", encoding="utf-8", newline="") as file:
        writer = csv.DictWriter(file, ["id", *reversed(rows[0])])
        writer.writeheader()
        writer.writerows({"id": f"r{n}", **row} for n, row in enumerate(rows))
    return path


def with_log_link(model, variance_power=1.0):
    """Return random trees as a model of `claims`, with the exposure `years` as its first column."""
    trees = TreeModel.from_tensors(model.tensors)
    nodes = trees.nodes.copy()
    nodes[nodes[:, COLUMN] != LEAF, COLUMN] += 1
    importance = np.insert(trees.importance, 0, 0)
    output = OutputColumn("claims", link=LogLink("years", variance_power))
    schema = Schema((InputColumn("years", mean=0.5), *INPUTS), output)
    tensors = replace(trees, nodes=nodes, importance=importance).to_tensors()
    return replace(model, tensors=tensors, metadata={**model.metadata, "schema": schema.to_json()})
