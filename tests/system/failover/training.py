"""Training with a fixed seed and every device required, so that results are comparable."""

import json
from collections.abc import Iterator
from contextlib import contextmanager

from roost.protocol.round import topics
from roost.protocol.round.messages import (
    ExperimentState,
    ExperimentStatus,
    RoundComplete,
    RoundState,
    RoundStatus,
)

from tests.system.faults.fleet import SIZES

from .machines import Machine
from .site import Site

ROUND_TIMEOUT_S = 180.0


class Training:
    """A model and the experiments on it, all run with `roost` commands.

    The strategy is FedAvgM, so a result also depends on the momentum of all earlier rounds.
    """

    def __init__(self, site: Site, name: str, size: str = "small") -> None:
        """Publish version 0, whose tensors depend only on `size`."""
        self._site, self.name, self._size = site, name, size
        self._devices = list(site.devices)
        self._experiment, self._rounds = "", 0
        layers = ",".join(map(str, SIZES[size]))
        site.leader().run(f"roost model init --model {name} --arch mlp --layers {layers}")

    def start(self, rounds: int) -> None:
        """Start an experiment on the latest version."""
        self._experiment = f"{self.name}-{self._rounds}"
        self._rounds += rounds
        hyperparams = {"epochs": 1, "lr": 0.1, "batch_size": 2, "seed": 7, "dataset": self._size}
        participants = ",".join(device.name for device in self._devices)
        self._site.leader().run(
            f"roost experiment start --id {self._experiment} --model {self.name} --rounds {rounds} "
            f"--on {participants} -k {len(self._devices)} --strategy fedavgm "
            f"--hyperparams '{json.dumps(hyperparams)}' --round-time {ROUND_TIMEOUT_S} --detach"
        )

    @property
    def state(self) -> ExperimentState | None:
        """The latest state of the experiment, or None if it has none yet."""
        topic = topics.EXPERIMENT_STATE.format(experiment_id=self._experiment)
        payload = self._site.observer.last(topic)
        return ExperimentState.decode(payload) if payload else None

    def await_rounds(self, rounds: int) -> None:
        """Wait until the experiment has completed a number of rounds."""

        def has_progressed() -> bool:
            state = self.state
            assert state is None or state.state is not ExperimentStatus.FAILED, state
            return state is not None and state.rounds_completed >= rounds

        self._site.until(has_progressed, f"{self._experiment} has completed {rounds} rounds")

    @contextmanager
    def held_in_mid_round(self, *, start: int = 0) -> Iterator[str]:
        """Pause a device, and yield the round's id once all other updates have been accepted.

        Args:
            start: If not 0, start an experiment of this many rounds while the device is paused.
        """
        straggler = self._devices[-1]
        straggler.freeze()
        try:
            if start:
                self.start(start)
            yield self._site.until(lambda: self._round_awaiting(straggler), "a round is half done")
        finally:
            straggler.thaw()

    def _round_awaiting(self, straggler: Machine) -> str | None:
        round_id = self.state and self.state.current_round
        payload = round_id and self._site.observer.last(
            topics.ROUND_STATE.format(round_id=round_id)
        )
        state = RoundState.decode(payload) if payload else None
        return round_id if state and state.missing == (straggler.name,) else None

    def await_round(self, round_id: str) -> None:
        """Wait until a round has completed with an update from every device."""
        topic = topics.ROUND_COMPLETE.format(round_id=round_id)
        payload = self._site.until(lambda: self._site.observer.last(topic), f"{round_id} ends")
        outcome = RoundComplete.decode(payload)
        assert outcome.outcome is RoundStatus.COMPLETED, outcome
        assert outcome.verdicts == {device.name: "accepted" for device in self._devices}

    def finish(self) -> list[str]:
        """Wait for the experiment's end, and return the tensor digest of each version so far.

        Raises:
            AssertionError: If a version is missing, or a round has made more than one.
        """
        site = self._site
        self.await_rounds(site.until(lambda: self.state, "the experiment has a state").rounds)
        site.until(
            lambda: self._rounds in site.observer.versions(self.name),
            "the last version is listed",
            poll_s=0.5,
        )
        versions = site.observer.versions(self.name)
        assert sorted(versions) == list(range(self._rounds + 1))
        assert len({version.publish_id for version in versions.values()}) == len(versions)
        return [versions[number].digest for number in sorted(versions)]

    def run(self, rounds: int) -> list[str]:
        """Run an experiment without a fault; see `finish`."""
        self.start(rounds)
        return self.finish()
