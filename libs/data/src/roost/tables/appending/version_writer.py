"""Writing the next version of a table, in the format of an import."""

from array import array
from collections import Counter
from collections.abc import Sequence
from itertools import accumulate, compress
from pathlib import Path

from roost.tables import folder as files
from roost.tables.appending.arrays import find_runs, write_vector
from roost.tables.appending.columns import Values, add_statistics, decode, encode, reset_statistics
from roost.tables.appending.new_rows import NewRows
from roost.tables.appending.row_plan import RowPlan
from roost.tables.appending.stored_rows import StoredRows
from roost.tables.diagnostics import ImportNote
from roost.tables.history import TableHistory
from roost.tables.importing.label_column import collect_classes
from roost.tables.parsing.columns import Column
from roost.wire.name_lists import quote_names


class VersionWriter:
    """The writer of a table's planned rows.

    Attributes:
        folder: The new folder below `scratch`.
        notes: The findings to report.
    """

    def __init__(
        self, stored: StoredRows, new: NewRows, plan: RowPlan, scratch: Path, *, exact: bool
    ) -> None:
        self._stored, self._new, self._plan, self._exact = stored, new, plan, exact
        self.folder = scratch / "table"
        self.notes: list[ImportNote] = []

    def write(self, history: TableHistory) -> str:
        """Write the files, reorder the history to match, and return the new snapshot id."""
        stored, plan = self._stored, self._plan
        self.folder.mkdir()
        runs = find_runs(plan.prefix, plan.rows)
        arrivals, history.arrivals = history.arrivals, array("q")
        for run in runs:
            history.arrivals += arrivals[run.start : run.stop]
        entries = None
        if stored.analysis:
            entries = [*stored.columns.values()]
            columns = [encode(e, self._new.values[e["name"]], exact=True) for e in entries]
            stored.analysis.splice(self.folder / files.ANALYSIS_VALUES, columns, runs)
        if stored.label:
            self._write_training_files()
        people = self._write_people(history) if stored.people else None
        return files.write_analysis_metadata(self.folder, len(history.arrivals), people, entries)

    def _write_people(self, history: TableHistory) -> int:
        """Renumber the people in their new order, and return how many have rows."""
        rows, split = self._plan.rows, self._plan.split
        people = [*map(split.units.__getitem__, rows)]
        numbers = {person: number for number, person in enumerate(dict.fromkeys(people))}
        subjects = array("I", map(numbers.__getitem__, people))
        if self._stored.analysis:
            write_vector(self.folder / files.ANALYSIS_SUBJECTS, subjects)
        if self._stored.label:
            labeled = compress(subjects, map(split.labeled.__getitem__, rows))
            write_vector(self.folder / files.SUBJECTS, array("I", labeled))
        absent = (p for p, side in enumerate(history.sides) if side and p not in numbers)
        order = [*numbers, *filter(history.people.__getitem__, absent)]  # They may return.
        history.people = array("Q", map(history.people.__getitem__, order))
        history.sides = array("B", map(history.sides.__getitem__, order))
        return len(numbers)

    def _write_training_files(self) -> None:
        stored, plan, table = self._stored, self._plan, self._stored.description
        labeled, inputs, output = plan.split.labeled, table["inputs"], table["output"]
        prefix = labeled.count(1, 0, plan.prefix)
        indexes = array("I", accumulate(labeled[plan.prefix :], initial=prefix))
        runs = find_runs(prefix, (indexes[row - plan.prefix] for row in plan.rows if labeled[row]))

        def new_values(name: str) -> Values:
            return [*compress(self._new.values[name], labeled[stored.rows :])]

        columns = [array("d", encode(e, new_values(e["name"]), exact=self._exact)) for e in inputs]
        features = stored.features.splice(self.folder / files.FEATURES, columns, runs)
        targets = new_values(stored.label)
        if "classes" in output:
            targets = self._encode_classes(targets)
        path = self.folder / files.LABELS["numbers" not in output]
        labels = stored.labels.splice(path, [targets], runs)
        regression = [] if "classes" in output else [output]
        if labels.rows == table["rows"] + len(targets):
            for entry, values in zip([*inputs, *regression], [*columns, targets], strict=False):
                add_statistics(entry, values)
        else:  # Subtracting removed rows would leave rounding errors.
            for entry in (*inputs, *regression):
                reset_statistics(entry)
            for source, entries in ((features, inputs), (labels, regression)):
                for block in source.blocks():
                    for index, entry in enumerate(entries):
                        add_statistics(entry, block[index :: source.width])
        files.write_json(self.folder / files.DESCRIPTION, table | {"rows": labels.rows})
        self._name_features()

    def _name_features(self) -> None:
        stored, plain = self._stored, files.PLAIN_FEATURES
        inputs = stored.description["inputs"]
        gaps = [entry["name"] for entry in inputs if entry["kind"] == "words" or entry["missing"]]
        if not (stored.people or gaps):
            (self.folder / files.FEATURES).rename(self.folder / plain)
        elif (stored.folder / plain).exists():
            text = f"{quote_names(gaps)} now has missing values, so {files.FEATURES}"
            self.notes.append(
                ImportNote.warning(f"{text} replaces {plain}, and models need a schema")
            )

    def _encode_classes(self, values: Values) -> Sequence[int]:
        """Return the labels' codes. A new class can also change the stored labels' codes."""
        stored, output = self._stored, self._stored.description["output"]
        old, kind = stored.classes(), stored.columns[stored.label]["kind"]
        entry = output | {"kind": kind, "words": [*old.values()]}
        values = decode(entry, encode(entry, values, exact=self._exact))
        if kind != "words":  # Class names have 15 digits.
            values = [float(f"{value:.15g}") for value in values]
        if distinct := set(values).difference(old.values()):
            self._add_classes([*old.values(), *distinct])
        codes = {value: code for code, value in stored.classes().items()}
        if any(codes[value] != code for code, value in old.items()):
            recoded = array("q", (codes[old[code]] for code in stored.labels.column()))
            stored.labels = write_vector(self.folder.with_name("labels"), recoded)
        return [codes[value] for value in values]

    def _add_classes(self, values: Values) -> None:
        name, output = self._stored.label, self._stored.description["output"]
        column = Column(name, self._stored.columns[name]["kind"])
        if column.kind == "words":
            column.words = dict.fromkeys(values, 0)
        known = set(output["classes"])
        output.pop("numbers", None)
        output |= collect_classes(column, Counter(values)).description()
        added = quote_names([word for word in output["classes"] if word not in known])
        text = f"new classes in {name!r}: {added}"
        self.notes.append(
            ImportNote.warning(f"{text}; a model without them may refuse to train here")
        )
