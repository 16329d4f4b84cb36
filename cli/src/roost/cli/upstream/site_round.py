"""A program for proplets of another Roost: it answers a round with what this Roost learned.

There this whole site is one participant. The round's model becomes the next version here, the
devices of this site train it in rounds of their own, and their mean goes back as one update that
weighs as much as the samples of all.

An update holds all that the site learned since its last one: what its own rounds changed in days
without a line is added to the model that comes then.

    python -m roost.cli.upstream.site_round --broker URL
"""

import json
import re
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

import click
from roost.chassis.program import GivenTask, given_tasks
from roost.cli.upstream.closed_rounds import end_closed
from roost.cli.upstream.last_update import ABOVE, FROM_ABOVE, LastUpdate
from roost.cli.upstream.short_update import shorten
from roost.cli.upstream.verdicts import has_counted
from roost.client.connection import Wire, quiet
from roost.client.errors import RoostError
from roost.client.first_version import make_programs_model
from roost.client.ids import SITE
from roost.client.models import line_of, publish_next
from roost.client.retained import model_index, online_proplets
from roost.client.rounds import Policy, policy_fields
from roost.client.site import Roost
from roost.client.table_survey import MIN_ROWS_VARIABLE, SCHEMA_INPUT, Query, ask, check_fit
from roost.protocol.round.label import without_label
from roost.protocol.round.means import SPREAD, WORST_TENTH
from roost.protocol.round.messages import (
    DEFAULT_MODEL_NAME,
    Evaluation,
    ModelVersion,
    RoundComplete,
    RoundStatus,
)
from roost.protocol.round.model import Model, digest, encode_model, parse_model
from roost.protocol.round.tensorfile import widened
from roost.protocol.round.topics import ROUND_COMPLETE, ROUND_STATE
from roost.protocol.round.update import BASE, Metrics, UpdateHeader, pack_update
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.tables import TableProblem, as_one
from roost.wire.ids import derive

#: Under this name a site measures the models from above.
_MEASURED = "from-above"
#: A task's first argument if it is to measure; the second says on which samples.
_EVALUATE = "evaluate"
#: In the file of a model from above: the digest that it had there.
_CAME_AS = "came_as"
_SHORT = 8
_ANSWER_S = 60.0
_FETCH_S = 600.0
_TIMEOUT_S = 300.0
#: Of the time that the other Roost gives, as much is left for the way there and back.
_SHARE = 0.8


@dataclass(frozen=True)
class SiteRound:
    """One round of another Roost, as this one takes part in it.

    Attributes:
        roost: this Roost.
        task: what the other one's proplet was given.
        rounds: how many rounds to run here for the one there.
        program: what trains here; None: Roost's own guest.
        login: a file with this site's login at the other Roost; None: it cannot be asked.
    """

    roost: Roost
    task: GivenTask
    rounds: int = 1
    program: str | None = None
    login: Path | None = None

    @property
    def _above(self) -> Mapping[str, str]:
        return self.task.env

    @property
    def _name(self) -> str:
        """The model's name, the same here and there."""
        return re.sub(r"_v[0-9]+$", "", self._above["MODEL_URI"].rpartition("/")[2])

    @property
    def _hyperparams(self) -> dict[str, Any]:
        found: dict[str, Any] = json.loads(self._above.get("HYPERPARAMS") or "{}")
        return found

    @property
    def _dataset(self) -> str:
        """The name of the data that the round learns from."""
        return str(self._hyperparams.get("dataset", "train"))

    @property
    def _time_s(self) -> float:
        """Seconds for what is done here."""
        return float(self._above.get("TIMEOUT_S") or _TIMEOUT_S) * _SHARE

    def take_part(self) -> None:
        """Write what the other Roost asked for.

        That is an update, how good a model is, what columns the tables here have, or the first
        version of a model.

        Raises:
            RoostError: nothing was learned here; the message says why.
        """
        if {Query.DESCRIBE, Query.CHECK} & set(self.task.args):
            reply = self._check() if Query.CHECK in self.task.args else self._describe()
            (self.task.outputs / "table").write_text(json.dumps(reply), encoding="utf-8")
            return
        file = self.task.inputs / "model"
        if not file.exists():
            (self.task.outputs / "model").write_bytes(self._first())
            return
        base = parse_model(widened(file.read_bytes()))
        if _EVALUATE in self.task.args:
            found = json.dumps(self._measure(base))
            print(found, flush=True)
            (self.task.outputs / "metrics.json").write_text(found, encoding="utf-8")
            return
        begin, outcomes = self._learn(base)
        last = outcomes[-1]
        assert last.model_topic is not None
        learned = self.roost.models.pull(last.model_topic)
        header = UpdateHeader(
            round_id=self._above["ROUND_ID"],
            base_model_uri=self._above["MODEL_URI"],
            num_samples=last.samples,
        )
        measured = outcomes[0].base_evaluation if begin == digest(base.tensors) else {}
        metrics: Metrics = {**last.metrics, **({BASE: measured} if measured else {})}
        kind = self._above.get("UPDATE_TYPE", "F32")
        sent = shorten(base, learned.model, kind)
        update = pack_update(header, metrics, sent.file)
        made_by = learned.version.publish_id
        known = Model(base.form, sent.tensors, {})
        self.last_update.hand_in(known, made_by, self._above["ROUND_ID"])
        (self.task.outputs / "update").write_bytes(update)
        print(json.dumps(last.metrics), flush=True)

    def _first(self) -> bytes:
        """The newest model of this site, for a Roost that has none of that name yet."""
        # A model that nobody named is called like the program there.
        name = DEFAULT_MODEL_NAME if self._name == SITE else self._name
        if self.program is not None:
            image = f"{PROGRAM_SCHEME}{self.program}"
            order = {"model_uri": name, "task_wasm_image": image, "hyperparams": self._hyperparams}
            with self.roost.wire() as wire:
                make_programs_model(wire, {**order, "timeout_s": self._time_s})
        if name not in self.roost.models():
            raise RoostError(
                f"this site has no model {name!r} to begin with. At the head office, `roost "
                "experiment start --data NAME` makes one for tables, `roost model init` another"
            )
        model = self.roost.models.pull(name=name).model
        return encode_model(Model(model.form, model.tensors, without_label(model.metadata)))

    def _describe(self) -> dict[str, Any]:
        """Return what a ``table.json`` of all tables here would say."""
        threshold = self._above.get(MIN_ROWS_VARIABLE, "")
        rows = int(threshold) if threshold.isdecimal() else None
        with self.roost.wire() as wire:
            names = online_proplets(wire, draining=False)
            replies = ask(
                wire, Query.DESCRIBE, self._dataset, names, self._time_s, min_category_rows=rows
            )
        try:
            return as_one(replies.answers)
        except TableProblem as problem:
            told = "; ".join(f"{name}: {why}" for name, why in replies.problems.items())
            raise RoostError(f"no device here told its columns: {told or problem}") from problem

    def _check(self) -> dict[str, Any]:
        """Let the devices here check their tables; the site fits if one of them does."""
        schema = (self.task.inputs / SCHEMA_INPUT).read_text(encoding="utf-8")
        with self.roost.wire() as wire:
            names = online_proplets(wire, draining=False)
            reasons = check_fit(wire, Query.CHECK, self._dataset, names, self._time_s, schema)
        if len(reasons) < len(names):
            return {"v": 1, "fits": True, "reason": ""}
        listed = "; ".join(f"{name}: {why}" for name, why in reasons.items()) or "none is online"
        return {"v": 1, "fits": False, "reason": f"has no device whose table fits ({listed})"}

    def _measure(self, model: Model) -> Evaluation:
        """Return how good a model is on what the devices here hold back, and train nothing.

        It is a model of its own here, so that this site's newest version stays what it learned.
        """
        with self.roost.wire() as wire:
            called = self._called(wire, _MEASURED, model)
            copy = Model(model.form, model.tensors, _said_here(model))
            publish_id = derive(FROM_ABOVE, called)
            topic = publish_next(wire, _MEASURED, copy, publish_id, _ANSWER_S).topic
            is_known = self._is_known(wire, round_id := derive(ABOVE, called, "1"))
        if not is_known:
            self._start(round_id, topic, measure_on=self.task.args[-1])
        found = self._outcome(round_id).base_evaluation
        # How unequal it is among devices here would pass there for how unequal it is among sites.
        return {name: n for name, n in found.items() if not name.endswith((SPREAD, WORST_TENTH))}

    def _learn(self, base: Model) -> tuple[str, list[RoundComplete]]:
        """Run the rounds of this site; after a restart those that are not over yet.

        Returns:
            The digest of the model that they began with, and their outcomes.
        """
        with self.roost.wire() as wire:
            called = self._called(wire, self._name, base)
            begin = self._bring(wire, base, derive(FROM_ABOVE, called))
            round_ids = [derive(ABOVE, called, str(n + 1)) for n in range(self.rounds)]
            started = [self._is_known(wire, each) for each in round_ids]
        outcomes: list[RoundComplete] = []
        for round_id, known in zip(round_ids, started, strict=True):
            before = outcomes[-1].model_topic if outcomes else begin.topic
            if not known:
                self._start(round_id, before or self._name)
            outcomes.append(self._outcome(round_id))
        return begin.digest, outcomes

    def _called(self, wire: Wire, name: str, base: Model) -> str:
        """Return what the other Roost's round is called here.

        One that was restored begins rounds again, and perhaps with other models: what this site
        did for the first of that id is no answer to the second.
        """
        round_id = self._above["ROUND_ID"]
        index = model_index(wire)
        line = line_of(index, name) if index else ()
        first = next((e for e in line if e.publish_id == derive(FROM_ABOVE, round_id)), None)
        if first is None:
            return round_id
        came = parse_model(wire.fetch(first.topic, _FETCH_S)).metadata.get(_CAME_AS)
        found = digest(base.tensors)
        return round_id if came in (None, found) else derive(round_id, found[:_SHORT])

    @staticmethod
    def _is_known(wire: Wire, round_id: str) -> bool:
        topics = (each.format(round_id=round_id) for each in (ROUND_STATE, ROUND_COMPLETE))
        return bool(wire.collect(*topics))

    def _bring(self, wire: Wire, base: Model, publish_id: str) -> ModelVersion:
        """Make the other Roost's model the next version here, with what is not in it yet."""
        index = model_index(wire)
        line = line_of(index, self._name) if index else ()
        brought = next((each for each in line if each.publish_id == publish_id), None)
        if brought is None:
            self._settle(base)
            own = next((each for each in reversed(line) if self.last_update.may_go_on(each)), None)
            newest = parse_model(wire.fetch(own.topic, _FETCH_S)) if own else None
            tensors = base.tensors if newest is None else self.last_update.added(base, newest)
            model = Model(base.form, tensors, _said_here(base))
            brought = publish_next(wire, self._name, model, publish_id, _ANSWER_S)
        self.last_update.keep(base, publish_id)
        return brought

    def _settle(self, base: Model) -> None:
        """Find out whether the last update counted; what was learned for it is owed else."""
        round_id = self.last_update.awaited
        if round_id is None:
            return
        site = self._above.get("PROPLET_ID", "")
        counted = None if self.login is None else has_counted(self.login, round_id, site)
        if counted is None:  # the same model comes again if nothing became of the round
            counted = not self.last_update.is_of(base)
        self.last_update.settle(counted=counted)

    @property
    def last_update(self) -> LastUpdate:
        """What this site handed in last of this model."""
        # Behind Kafka this is a person's home, and perhaps that of several sites.
        folder = Path.home() / ".local/state/roost/sites" / quote(self.roost.broker, safe="")
        return LastUpdate(folder / f"{self._name}.safetensors")

    def _start(self, round_id: str, model: str, **more: str) -> None:
        policy: Policy = {
            "model": model,
            "hyperparams": self._hyperparams,
            "timeout_s": self._time_s / self.rounds,
            "on_timeout": "aggregate",
        }
        if self.program is not None:
            policy["program"] = self.program
        elif learners := self._learners():
            policy["participants"] = learners
        with self.roost.wire() as wire:
            end_closed(wire, self._above["ROUND_ID"])
        self.roost.rounds.order({**policy_fields(policy), **more, "round_id": round_id})

    def _learners(self) -> list[str]:
        """Return the devices that have the round's data, and sites of this one, which may."""
        return [
            each.name
            for each in self.roost.proplets()
            if each.online and not each.drain
            if self._dataset in each.mounts or SITE in each.programs
        ]

    def _outcome(self, round_id: str) -> RoundComplete:
        for change in self.roost.rounds.watch(round_id):
            print(json.dumps({"round": round_id, "updates": change.updates}), flush=True)
        assert isinstance(change, RoundComplete)
        if change.outcome is not RoundStatus.COMPLETED:
            did = "learned" if change.measure_on is None else "measured"
            faults = [f"{who}: {why}" for who, why in change.verdicts.items() if why != "accepted"]
            raise RoostError(f"this site {did} nothing: {'; '.join(faults) or change.message}")
        return change


def _said_here(base: Model) -> dict[str, Any]:
    """Return what the file of a model from above says beside its tensors."""
    return {**without_label(base.metadata), _CAME_AS: digest(base.tensors)}


@click.command("site-round")
@click.option("--broker", required=True, metavar="URL", help="Broker of this site.")
@click.option(
    "--rounds",
    type=click.IntRange(min=1),
    default=1,
    show_default=True,
    help="Rounds to run here for each round there.",
)
@click.option("--program", metavar="NAME", help="Program that trains here, not Roost's own guest.")
@click.option(
    "--login",
    type=click.Path(path_type=Path, readable=False),
    help="File with this site's login at the other Roost, which says there what counted.",
)
def main(broker: str, rounds: int, program: str | None, login: Path | None) -> None:
    """Answer a round of another Roost with what the devices of this one learned."""
    quiet()
    # It stays loaded: its start takes longer than a small round.
    for task in given_tasks():
        try:
            SiteRound(Roost(broker), task, rounds, program, login).take_part()
        except RoostError as problem:
            # Else `roost.train`, which came with its arithmetic, takes this for a script's slip.
            sys.last_value = problem
            raise SystemExit(str(problem)) from None


if __name__ == "__main__":
    main()
