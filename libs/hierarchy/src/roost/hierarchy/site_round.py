"""The program that answers an upstream Roost's round with this site's training.

Upstream, the whole site is one participant. The round's model becomes the next local version, the
site's devices train it in local rounds, and their mean is returned as one update, weighted by
their total number of samples.

An update includes all of the site's progress since its last one: changes from local rounds during
days without a link are added to the next model that arrives.
"""

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

from roost.chassis.program_task_reader import ProgramTask
from roost.checkpoints.model_file import write_model
from roost.client.deployment import Roost
from roost.client.errors import RoostError
from roost.client.ids import SITE_PROGRAM
from roost.client.model_download import fetch_header, open_version
from roost.client.models import find_version, publish_next_version
from roost.client.mqtt.connection import BrokerConnection
from roost.client.requests.initial_model_creation import ensure_program_model
from roost.client.requests.partial_request import PartialRequest
from roost.client.rounds import Policy, round_options_to_fields
from roost.client.state.queries import model_index, online_proplets
from roost.client.tabular.device_queries import SCHEMA_INPUT, TableQuery, find_incompatible_devices
from roost.client.tabular.table_summaries import query_summaries
from roost.client.version_selection import model_versions
from roost.hierarchy.round_cancellation import cancel_closed_rounds
from roost.hierarchy.update_acceptance import was_update_aggregated
from roost.hierarchy.update_encoding import open_base_model, write_site_update
from roost.hierarchy.update_tracking import (
    UPSTREAM_ROUND_PREFIX,
    UPSTREAM_VERSION_PREFIX,
    UpstreamUpdateTracker,
)
from roost.protocol.round.formats.model import Model, digest
from roost.protocol.round.formats.model_label import without_label
from roost.protocol.round.formats.update import BASE
from roost.protocol.round.messages import (
    DEFAULT_MODEL_NAME,
    Evaluation,
    ModelVersion,
    RoundComplete,
    RoundStatus,
)
from roost.protocol.round.metric_aggregation import SPREAD, WORST_TENTH
from roost.protocol.round.timeouts import TIMEOUT_IS_DEFAULT, default_deadline_s
from roost.protocol.round.topics import ROUND_COMPLETE, ROUND_STATE
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.tables import TableError, combine_table_summaries
from roost.train.weights.base_verification import loaded_digest
from roost.train.weights.tensors import as_views
from roost.wire.ids import derive_id

_EVALUATION_MODEL = "from-above"
"""The local model name under which upstream models are evaluated."""
_EVALUATE = "evaluate"
"""An evaluation task's first argument. The second selects the samples."""
_UPSTREAM_DIGEST_KEY = "came_as"
"""The metadata key for the digest that a model had upstream."""
_DIGEST_CHARS = 8
_ANSWER_S = 60.0
_FETCH_S = 600.0
_TIMEOUT_S = 300.0
_LOCAL_TIME_FRACTION = 0.8
"""The fraction of the upstream timeout for local work. The rest is left for transfers."""


@dataclass(frozen=True)
class SiteRound:
    """This site's part in one upstream round.

    Attributes:
        roost: The client for this site.
        task: The task that the upstream Roost assigned.
        rounds: The number of local rounds per upstream round.
        program: The local training program, or None for the default guest.
        login: The file with this site's upstream credentials, or None if there is none.
    """

    roost: Roost
    task: ProgramTask
    rounds: int = 1
    program: str | None = None
    login: Path | None = None

    @property
    def _upstream_env(self) -> Mapping[str, str]:
        return self.task.env

    @property
    def _name(self) -> str:
        """The model's name, which is the same locally and upstream."""
        return re.sub(r"_v[0-9]+$", "", self._upstream_env["MODEL_URI"].rpartition("/")[2])

    @property
    def _hyperparams(self) -> dict[str, Any]:
        hyperparams: dict[str, Any] = json.loads(self._upstream_env.get("HYPERPARAMS") or "{}")
        return hyperparams

    @property
    def _dataset(self) -> str:
        """The name of the dataset that the round trains on."""
        return str(self._hyperparams.get("dataset", "train"))

    @property
    def _time_s(self) -> float:
        """The time available for local work, in seconds."""
        return float(self._upstream_env.get("TIMEOUT_S") or _TIMEOUT_S) * _LOCAL_TIME_FRACTION

    def run(self) -> None:
        """Run the upstream task and write its output.

        The output is an update, an evaluation, a description or check of the local tables, or a
        model's first version.

        Raises:
            RoostError: If the local work fails.
        """
        if {TableQuery.DESCRIBE, TableQuery.CHECK} & set(self.task.args):
            reply = self._check() if TableQuery.CHECK in self.task.args else self._describe()
            (self.task.outputs / "table").write_text(json.dumps(reply), encoding="utf-8")
            return
        file = self.task.inputs / "model"
        if not file.exists():
            model = self._initial_model()
            with (self.task.outputs / "model").open("wb") as out:
                write_model(out, model)
            return
        base = open_base_model(file, self._folder)
        if _EVALUATE in self.task.args:
            evaluation = json.dumps(self._evaluate(base))
            print(evaluation, flush=True)
            (self.task.outputs / "metrics.json").write_text(evaluation, encoding="utf-8")
            return
        start_digest, outcomes = self._train(base)
        last = outcomes[-1]
        assert last.model_topic is not None
        version, learned = self._open(self._name, last.model_topic)
        measured = _scores(outcomes[0]) if start_digest == digest(base.tensors) else {}
        # The update becomes an output only after its parameters have been recorded.
        unsent = self.task.outputs / ".update"
        known = write_site_update(
            unsent,
            base,
            learned,
            self._upstream_env,
            samples=last.samples,
            metrics={**last.metrics, **({BASE: measured} if measured else {})},
            scratch=self._folder,
            base_digest=loaded_digest(as_views(base.tensors), base.metadata),
        )
        self.last_update.store_pending_update(
            Model(base.form, known), version.publish_id, self._upstream_env["ROUND_ID"]
        )
        unsent.replace(self.task.outputs / "update")
        print(json.dumps(last.metrics), flush=True)

    @contextmanager
    def _connect(self) -> Iterator[BrokerConnection]:
        """Connect to this site's broker, with large temporary files on the disk of its state."""
        with self.roost.wire() as connection:
            connection.scratch = self._folder
            yield connection

    def _open(self, name: str, which: str) -> tuple[ModelVersion, Model]:
        """Download a local version to a temporary file."""
        with self._connect() as connection:
            version = find_version(connection, name, which)
            return version, open_version(connection, version, _FETCH_S)

    def _initial_model(self) -> Model:
        """Return this site's newest model, to initialize an upstream Roost that lacks it."""
        # Upstream names a model after its program unless the user specified a name.
        name = DEFAULT_MODEL_NAME if self._name == SITE_PROGRAM else self._name
        if self.program is not None:
            image = f"{PROGRAM_SCHEME}{self.program}"
            request = PartialRequest().replace(
                model_uri=name,
                task_wasm_image=image,
                hyperparams=self._hyperparams,
                timeout_s=self._time_s,
            )
            with self._connect() as connection:
                ensure_program_model(connection, request)
        if name not in self.roost.models():
            raise RoostError(
                f"this site has no model {name!r} to start from. On the upstream Roost, create one "
                "with `roost experiment start --dataset NAME` (tabular data) or `roost model init`"
            )
        _, model = self._open(name, "latest")
        return Model(model.form, model.tensors, without_label(model.metadata))

    def _describe(self) -> dict[str, Any]:
        """Return one combined summary of all local tables."""
        with self.roost.wire() as connection:
            names = online_proplets(connection, draining=False)
            replies = query_summaries(connection, self._dataset, names, self._time_s)
        try:
            return combine_table_summaries(replies.answers)
        except TableError as error:
            details = "; ".join(f"{name}: {reason}" for name, reason in replies.problems.items())
            raise RoostError(
                f"no device at this site reported its columns: {details or error}"
            ) from error

    def _check(self) -> dict[str, Any]:
        """Have the local devices check their tables. The site is compatible if any device is."""
        schema = (self.task.inputs / SCHEMA_INPUT).read_text(encoding="utf-8")
        skipping: list[str] = []
        with self.roost.wire() as connection:
            names = online_proplets(connection, draining=False)
            reasons = find_incompatible_devices(
                connection, TableQuery.CHECK, self._dataset, names, self._time_s, schema,
                on_skipped_rows=skipping.extend,
            )  # fmt: skip
        if len(reasons) < len(names):
            return {"v": 1, "fits": True, "reason": ""} | ({"skips_rows": True} if skipping else {})
        listed = (
            "; ".join(f"{name}: {reason}" for name, reason in reasons.items()) or "none is online"
        )
        return {
            "v": 1,
            "fits": False,
            "reason": f"has no device with a compatible table ({listed})",
        }

    def _evaluate(self, model: Model) -> Evaluation:
        """Evaluate a model on the local devices' held-out data, without training.

        It is published under a separate name, so that the site's newest version is unaffected.
        """
        with self._connect() as connection:
            local_id = self._local_round_id(connection, _EVALUATION_MODEL, model)
            copy = Model(model.form, model.tensors, _local_metadata(model))
            publish_id = derive_id(UPSTREAM_VERSION_PREFIX, local_id)
            topic = publish_next_version(
                connection, _EVALUATION_MODEL, copy, publish_id, _ANSWER_S
            ).topic
            is_known = self._is_known(
                connection, round_id := derive_id(UPSTREAM_ROUND_PREFIX, local_id, "1")
            )
        if not is_known:
            self._start(round_id, topic, measure_on=self.task.args[-1])
        evaluation = _scores(self._outcome(round_id))
        # Drop the spread across devices, which upstream would read as the spread across sites.
        return {
            name: n for name, n in evaluation.items() if not name.endswith((SPREAD, WORST_TENTH))
        }

    def _train(self, base: Model) -> tuple[str, list[RoundComplete]]:
        """Run the local rounds for an upstream round; only await those started before a restart.

        Returns:
            The digest of the model that the rounds started from, and their outcomes.
        """
        with self._connect() as connection:
            local_id = self._local_round_id(connection, self._name, base)
            start = self._import_model(
                connection, base, derive_id(UPSTREAM_VERSION_PREFIX, local_id)
            )
            round_ids = [
                derive_id(UPSTREAM_ROUND_PREFIX, local_id, str(n + 1)) for n in range(self.rounds)
            ]
            started = [self._is_known(connection, candidate) for candidate in round_ids]
        outcomes: list[RoundComplete] = []
        for round_id, known in zip(round_ids, started, strict=True):
            previous = outcomes[-1].model_topic if outcomes else start.topic
            if not known:
                self._start(round_id, previous or self._name)
            outcomes.append(self._outcome(round_id))
        return start.digest, outcomes

    def _local_round_id(self, connection: BrokerConnection, name: str, base: Model) -> str:
        """Return the local id for the upstream round.

        An upstream that was restored from a backup may reuse a round id with a different model. The
        earlier local result must not be reused then, so the id includes the model's digest.
        """
        round_id = self._upstream_env["ROUND_ID"]
        index = model_index(connection)
        line = model_versions(index, name) if index else ()
        first = next(
            (e for e in line if e.publish_id == derive_id(UPSTREAM_VERSION_PREFIX, round_id)), None
        )
        if first is None:
            return round_id
        earlier_digest = fetch_header(connection, first, _FETCH_S).metadata.get(
            _UPSTREAM_DIGEST_KEY
        )
        base_digest = digest(base.tensors)
        return (
            round_id
            if earlier_digest in (None, base_digest)
            else derive_id(round_id, base_digest[:_DIGEST_CHARS])
        )

    @staticmethod
    def _is_known(connection: BrokerConnection, round_id: str) -> bool:
        topics = (topic.format(round_id=round_id) for topic in (ROUND_STATE, ROUND_COMPLETE))
        return bool(connection.collect(*topics))

    def _import_model(
        self, connection: BrokerConnection, base: Model, publish_id: str
    ) -> ModelVersion:
        """Publish the upstream model plus unsent local training as a new local model version."""
        index = model_index(connection)
        line = model_versions(index, self._name) if index else ()
        version = next((v for v in line if v.publish_id == publish_id), None)
        if version is None:
            self._resolve_last_update(base)
            own = next(
                (v for v in reversed(line) if self.last_update.may_descend_from_stored(v)), None
            )
            newest = open_version(connection, own, _FETCH_S) if own else None
            tensors = (
                base.tensors
                if newest is None
                else self.last_update.add_local_progress(base, newest)
            )
            model = Model(base.form, tensors, _local_metadata(base))
            version = publish_next_version(connection, self._name, model, publish_id, _ANSWER_S)
        self.last_update.store(base, publish_id)
        return version

    def _resolve_last_update(self, base: Model) -> None:
        """Check if upstream aggregated this site's last update; if not, its changes are resent."""
        round_id = self.last_update.pending_round
        if round_id is None:
            return
        site = self._upstream_env.get("PROPLET_ID", "")
        counted = None if self.login is None else was_update_aggregated(self.login, round_id, site)
        if counted is None:  # A round without a result leads to the same model being sent again.
            counted = not self.last_update.matches(base)
        self.last_update.resolve(counted=counted)

    @property
    def last_update(self) -> UpstreamUpdateTracker:
        """The record of this site's last update for this model."""
        return UpstreamUpdateTracker(self._folder / f"{self._name}.safetensors")

    @property
    def _folder(self) -> Path:
        """The directory for this site's records and temporary files, which is created if needed."""
        # With Kafka this is a user's home, possibly shared by several sites, so key by broker.
        folder = Path.home() / ".local/state/roost/sites" / quote(self.roost.broker, safe="")
        folder.mkdir(parents=True, exist_ok=True)
        return folder

    def _start(self, round_id: str, model: str, **more: str) -> None:
        policy: Policy = {
            "model": model,
            "hyperparams": self._hyperparams,
            "timeout_s": self._time_s / self.rounds,
            "on_timeout": "aggregate",
        }
        if self.program is not None:
            policy["program"] = self.program
        elif trainers := self._trainers():
            policy["participants"] = trainers
        with self.roost.wire() as connection:
            cancel_closed_rounds(connection, self._upstream_env["ROUND_ID"])
        fields = {**round_options_to_fields(policy), **more, "round_id": round_id}
        if self._upstream_env.get("TIMEOUT_IS_DEFAULT") == "true":  # Upstream waits for the work.
            deadline_s = default_deadline_s(self._time_s) * _LOCAL_TIME_FRACTION / self.rounds
            fields |= {TIMEOUT_IS_DEFAULT: True, "deadline_s": deadline_s}
        if branch := self._upstream_env.get("ROOST_BRANCH"):
            fields["branch"] = branch
        self.roost.rounds.submit(fields, lambda _: None)  # Notes name devices; logs go upstream.

    def _trainers(self) -> list[str]:
        """Return the available devices that have the dataset, and sub-sites, which may have it."""
        return [
            device.name
            for device in self.roost.proplets()
            if device.online and not device.drain
            if self._dataset in device.mounts or SITE_PROGRAM in device.programs
        ]

    def _outcome(self, round_id: str) -> RoundComplete:
        for change in self.roost.rounds.watch(round_id):
            print(json.dumps({"round": round_id, "updates": change.updates}), flush=True)
        assert isinstance(change, RoundComplete)
        if change.outcome is not RoundStatus.COMPLETED:
            verb = "training" if change.measure_on is None else "evaluation"
            faults = [
                f"{name}: {verdict}"
                for name, verdict in change.verdicts.items()
                if verdict != "accepted"
            ]
            raise RoostError(f"{verb} failed at this site: {'; '.join(faults) or change.message}")
        return change


def _local_metadata(base: Model) -> dict[str, Any]:
    """Return the metadata for the local copy of an upstream model."""
    return {**without_label(base.metadata), _UPSTREAM_DIGEST_KEY: digest(base.tensors)}


def _scores(outcome: RoundComplete) -> Evaluation:
    """Return a round's evaluation without its totals, which the parent site would average."""
    totals = outcome.totals or {}
    return {name: value for name, value in outcome.base_evaluation.items() if name not in totals}
