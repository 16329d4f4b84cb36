"""A NumPy implementation of the statistics guest's operation `trees`, and a fit over such sites."""

import hashlib
import json

import numpy as np
from roost.boosting.fit import advance, start_fit
from roost.boosting.settings import BoostingSettings
from roost.boosting.tree import decode_tree


class CacheMissError(Exception):
    """A query without its setup did not match the site's cache."""


def schema_json(categories, classes):
    """Return a schema with the inputs x0, x1, …; an entry of `categories` is None for a number."""
    inputs = [
        {"name": f"x{index}", "kind": "number", "mean": 0.0, "scale": 1.0}
        if count is None
        else {"name": f"x{index}", "kind": "words", "words": [f"w{n}" for n in range(count)]}
        for index, count in enumerate(categories)
    ]
    label = {"classes": [f"c{n}" for n in range(classes)]} if classes else {"mean": 0, "scale": 1}
    return json.dumps({"v": 1, "inputs": inputs, "output": {"name": "y", **label}})


def _sha256(text):
    return hashlib.sha256(text.encode()).hexdigest()


def _loss_digits(losses, unit):
    scaled = np.minimum(np.rint(losses * unit), 2**48 - 1).astype(np.int64)
    return [int((scaled >> 8 * digit & 255).sum()) for digit in range(6)]


def unit_deviances(y, mean, p):
    """Return the Poisson (p = 1) or Tweedie deviance of each value from its mean."""
    if p == 1:
        return 2 * (y * np.log(np.where(y > 0, y / mean, 1)) - y + mean)
    saturated = y ** (2 - p) / ((1 - p) * (2 - p))
    return 2 * (saturated - y * mean ** (1 - p) / (1 - p) + mean ** (2 - p) / (2 - p))


class ReferenceSite:
    """One device's table.

    `x` has numbers or category indexes, and NaN for missing values. `y` has numbers or class
    indexes. `held_out` is a mask, by default of every tenth row.
    """

    def __init__(self, x, y, held_out=None, fingerprint=1):
        self.x, self.y = np.asarray(x, np.float32), np.asarray(y, np.float32).astype(np.float64)
        self.held_out = np.arange(len(y)) % 10 == 9 if held_out is None else np.asarray(held_out)
        self.fingerprint = fingerprint
        self.table = self.x, self.y, self.held_out
        self.digest = None

    def forget(self):
        """Delete the cache."""
        self.digest = None

    def answer(self, text):
        """Return the int32 result of a query."""
        query = json.loads(text)
        if "setup" in query:
            self._set_up(query["setup"])
        if query["step"] == "counts":
            losses, body = [0] * 12, self._counts()
        else:
            self._add_trees(query.get("after", self.digest), query["trees"])
            losses, body = self._gradients(query)
        rows = [(~self.held_out).sum(), self.held_out.sum(), self.skipped]
        negative = self.negative if query["step"] == "counts" else 0
        header = [self.fingerprint, 0, *rows, *losses, negative, 0, 0]
        return np.concatenate([header, *body]).astype(np.int64).astype(np.int32)

    def _set_up(self, text):
        self.setup = setup = json.loads(text)
        self.digest = _sha256(text)
        self.words = [column.get("words") for column in setup["schema"]["inputs"]]
        self.classes = len(setup["schema"]["output"].get("classes", ()))
        self._select_rows(setup["schema"])
        self.cells, self.sizes = [], []
        for values, words, edges in zip(self.x.T, self.words, setup["edges"], strict=True):
            bins = np.searchsorted(np.float32(edges), values, "right") if words is None else values
            self.cells.append(np.where(np.isnan(values), 0, bins + 1).astype(np.intp))
            self.sizes.append(len(edges) + 2 if words is None else len(words) + 1)
        self.margins = np.tile(np.array(setup.get("base", [0]), np.int64), (len(self.y), 1))

    def _select_rows(self, schema):
        """With a log link, skip the rows without a positive exposure or with a negative label."""
        self.skipped = self.negative = 0
        link = schema.get("log_link", {})
        self.power = link.get("variance_power")
        if self.power is None:
            return
        x, y, held_out = self.table
        names, exposures = [column["name"] for column in schema["inputs"]], np.ones(len(y))
        if "exposure" in link:
            exposures = x[:, names.index(link["exposure"])].astype(np.float64)
        kept = (exposures > 0) & (y >= 0)
        self.skipped, self.negative = (~kept).sum(), ((exposures > 0) & (y < 0)).sum()
        self.x, self.y, self.held_out = x[kept], y[kept], held_out[kept]
        self.exposures = exposures[kept, None]

    def _counts(self):
        training, edges = ~self.held_out, np.float32(self.setup.get("label_edges", []))
        label = self.y if self.classes else np.searchsorted(edges, np.float32(self.y), "right")
        columns = [*self.cells, label.astype(np.intp)]
        sizes = [*self.sizes, self.classes or len(edges) + 1]
        return [
            np.bincount(cells[training], minlength=size)
            for cells, size in zip(columns, sizes, strict=True)
        ]

    def _add_trees(self, after, trees):
        digest = after
        for text in trees:
            digest = _sha256(digest + text)
        if self.digest == digest:
            return
        if self.digest != after:
            raise CacheMissError
        for index, text in enumerate(trees):
            tree = decode_tree(text)
            for leaf, rows in self._leaves(tree, np.arange(len(self.y))).items():
                self.margins[rows, index % self.margins.shape[1]] += tree[leaf].value
        self.digest = digest

    def _leaves(self, tree, rows):
        leaves = {0: rows}
        for index, node in enumerate(tree):
            if node.column >= 0:
                goes_left = np.zeros(self.sizes[node.column], bool)
                is_number = self.words[node.column] is None
                goes_left[slice(1, node.cells[0] + 1) if is_number else list(node.cells)] = True
                goes_left[0] = node.missing_left
                rows = leaves.pop(index)
                left = goes_left[self.cells[node.column][rows]]
                leaves[node.left], leaves[node.left + 1] = rows[left], rows[~left]
        return leaves

    def _derivatives(self):
        margins, y = self.margins * self.setup["margin_unit"], self.y[:, None]
        if p := self.power:
            expected, factor = self.exposures * np.exp(margins), np.exp((1 - p) * margins)
            losses = self.exposures * unit_deviances(y / self.exposures, np.exp(margins), p)
            hessians = factor * ((2 - p) * expected + (p - 1) * y)
            return factor * (expected - y), hessians, losses[:, 0]
        if not self.classes:
            return margins - y, np.ones_like(margins), (margins - y)[:, 0] ** 2
        if margins.shape[1] == 1:
            p = 0.5 + 0.5 * np.tanh(margins / 2)
            return p - y, p * (1 - p), np.logaddexp(0, margins * (1 - 2 * y))[:, 0]
        log_p = margins - np.logaddexp.reduce(margins, axis=1, keepdims=True)
        p, is_class = np.exp(log_p), y == np.arange(self.classes)
        return p - is_class, p * (1 - p), -log_p[is_class]

    def _gradients(self, query):
        if query["loss"] or "setup" in query:
            self.derivatives = self._derivatives()
        gradients, hessians, losses = self.derivatives
        setup, training = self.setup, np.flatnonzero(~self.held_out)
        digits = [0] * 12
        if query["loss"]:
            digits = _loss_digits(losses[training], setup["loss_unit"])
            digits += _loss_digits(losses[self.held_out], setup["loss_unit"])
        leaves = [self._leaves(decode_tree(text), training) for text in query["growing"]]
        body = []
        for output, node in query["nodes"]:
            rows = leaves[output][node]
            g = np.rint(gradients[rows, output] * setup["gradient_unit"])
            h = np.rint(hessians[rows, output] * setup["hessian_unit"])
            for column in query["columns"]:
                cells, size = self.cells[column][rows], self.sizes[column]
                pairs = np.empty(2 * size)
                pairs[0::2], pairs[1::2] = np.bincount(cells, g, size), np.bincount(cells, h, size)
                body.append(pairs)
        return digits, body


def add_answers(sites, query):
    """Return the total of the sites' answers, modulo 2³²."""
    return np.sum([site.answer(query) for site in sites], axis=0, dtype=np.int32)


def run_fit(sites, schema, **hyperparams):
    """Return the finished fit of a schema's model on objects that have `answer(query)`."""
    fit = start_fit("fit-1", schema, BoostingSettings.from_hyperparams(hyperparams))
    while not fit.is_done:
        fit = advance(fit, add_answers(sites, fit.query()))
    return fit
