"""The statistics API on local folders: the real guest and thresholds, but no broker."""

import copy
import csv
import json
from contextlib import contextmanager
from decimal import Decimal
from pathlib import Path

import numpy as np
from roost.client.errors import RoostError
from roost.client_wasm import stats_guest_digest
from roost.client_wasm.images import guest_files
from roost.protocol.round.formats.model import encode_model
from roost.protocol.task.owner_policy import POLICY_VARIABLE, REFUSED_EXIT_CODE, MountPolicy
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.runtimes import SUMS
from roost.protocol.task.secure_sum.sum_thresholds import BELOW_THRESHOLD
from roost.stats.api import Stats
from roost.stats.classification import Classifier
from roost.stats.options import Options
from roost.stats.policies import Policies, refusal
from roost.stats.study import Study
from roost.sums.thresholds import BelowThresholdError, apply_thresholds
from roost.tables import import_table

from scripts.stats_driver import run_query

DATA = "table"


def write_csv(file: Path, columns) -> Path:
    """Write columns as a CSV file, with NaN as an empty cell."""
    with file.open("w", newline="", encoding="utf-8") as out:
        table = csv.writer(out)
        table.writerow(columns)
        for row in zip(*(np.asarray(values).tolist() for values in columns.values()), strict=True):
            table.writerow(["" if value != value else value for value in row])  # noqa: PLR0124
    return file


def presence(name: str, settings=None, digests=(), **fields) -> Presence:
    """Return the presence of an online device that has the table, with its owner's settings."""
    if settings is not None:
        digests = digests or (stats_guest_digest(),)
        policy = MountPolicy(
            images=tuple(f"sha256:{digest}" for digest in digests), settings=settings
        )
        fields["policies"] = {DATA: (policy,)}
    usual = {"status": PresenceStatus.ONLINE, "mounts": (DATA,), "runtimes": (SUMS,)}
    return Presence(proplet_id=name, boot_id="b", **{**usual, **fields})


class LocalFleet(Stats):
    """Devices whose tables are folders. It records each query and each published total."""

    def __init__(self, root: Path, sites, **import_options) -> None:
        self.root, self.import_options = root, import_options
        self.settings, self.fields, self.model = {}, {}, None
        self.queries, self.totals = [], []
        self.dictionary = None
        self.before_sum = lambda _query: None
        self.names = [f"site-{number}" for number in range(1, len(sites) + 1)]
        for name, columns in zip(self.names, sites, strict=True):
            self.import_table(name, columns)

    def import_table(self, name, columns):
        """Import a device's table, replacing the one that it has."""
        file = write_csv(self.root / f"{name}.csv", columns)
        import_table(file, self.root / name, **self.import_options)

    def with_coarse_curves(self):
        """Return the same devices, of which one refuses fine bins and the exact log-rank test."""

        def refuse(query):
            if query["op"] in ("follow_up", "logrank"):
                raise refusal([("site-1", "a cell is too small")], "refused")

        fleet = copy.copy(self)
        fleet.before_sum = refuse
        return fleet

    @contextmanager
    def _study(self, analysis, _subject, data, arguments):
        options = Options.build(data, **arguments)
        presences = [
            presence(n, self.settings.get(n), **self.fields.get(n, {})) for n in self.names
        ]
        policies = Policies.select(presences, options)
        self.queries, self.totals = [], []

        def add(query, thresholds, model):
            self.before_sum(query)
            self.queries.append(query)
            vectors = [
                self._run(policies, name, analysis, query, model) for name in policies.devices
            ]
            total = " ".join(str(sum(map(Decimal, words))) for words in zip(*vectors, strict=True))
            try:
                self.totals.append(apply_thresholds(total, thresholds) if thresholds else total)
            except BelowThresholdError as error:
                raise RoostError(str(error), reason=BELOW_THRESHOLD) from error
            return self.totals[-1]

        yield Study(analysis, options, policies, add, lambda: self.dictionary)

    def _run(self, policies, name, analysis, query, model):
        env = {"PROPLET_ID": name}
        if name in self.settings:
            env[POLICY_VARIABLE] = json.dumps([self.settings[name]])
        device = policies.presences[policies.devices.index(name)]
        outcome = run_query(
            self.root / name,
            query,
            env,
            model and encode_model(self.model),
            guest_files()[device.choose_image(DATA, policies.image).rpartition("/")[2]],
        )
        if outcome.code == REFUSED_EXIT_CODE:
            raise refusal(
                [(name, policies.explain_refusal(name, None, analysis, query))], "refused"
            )
        assert outcome.code == 0, outcome.stderr
        return outcome.outputs["result"].decode().split()

    def _require_unused_name(self, name):
        pass

    def _publish(self, name, model):
        self.model = model
        return f"fl/models/{name}_v0"

    def _classifier(self, name, _which):
        return Classifier.from_metadata(f"fl/models/{name}_v0", self.model.metadata)


def patients(rows: int, seed: int, wards=("east", "north", "west")):
    """Return a table with missing values, tied times and timestamps."""
    random = np.random.default_rng(seed)
    age, ward = random.integers(30, 90, rows), random.choice(wards, rows)
    smoker, sex = random.random(rows) < 0.35, random.choice(["f", "m"], rows)
    seen = 1_700_000_000 + random.integers(0, 200_000, rows)
    risk = (age - 60) / 25 + 0.7 * smoker + 0.4 * (ward == "west") + (seen - 1.7e9) / 4e5 - 1
    failure, leaving = random.exponential(400 / np.exp(risk)), random.uniform(30, 900, rows)
    weight = np.round(random.normal(70, 11, rows) + 9 * (sex == "m") + age / 10, 1)
    years = np.round(random.uniform(0.5, 4, rows), 2)
    return {
        "age": age,
        "sex": sex,
        "ward": ward,
        "smoker": np.where(smoker, "yes", "no"),
        "weight": np.where(random.random(rows) < 0.1, np.nan, weight),
        "seen": seen,
        "years": years,
        "visits": random.poisson(years * np.exp(risk / 2 + 2)),
        "days": np.ceil(np.minimum(failure, leaving)).astype(int),
        "died": (failure < leaving).astype(int),
    }


def clinics():
    """Return three tables. The last lacks one of the wards."""
    return [patients(300, 1), patients(220, 2), patients(140, 3, wards=("east", "north"))]


def pool(sites):
    """Return the columns of all sites together."""
    return {name: np.concatenate([site[name] for site in sites]) for name in sites[0]}
