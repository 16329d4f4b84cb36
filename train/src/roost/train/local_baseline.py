"""Training a local baseline, a model that never leaves its device (EXP-054)."""

import json
import os
from dataclasses import replace
from pathlib import Path

from roost.train.errors import TrainError
from roost.train.evaluation import encode_pooled
from roost.train.output.progress_output import warn
from roost.train.participation import Participation
from roost.train.tasks import LOCAL_BASELINE, LocalStep
from roost.train.weights.model_files import open_model, write_model
from roost.train.weights.tensors import Views


class LocalParticipation(Participation):
    """One step of a local baseline, which loads and stores the model on the device."""

    def _load_tensors(self, own: Views) -> Views:
        """Return the local model. Tensors that `keep` stored belong to the federated one."""
        if not self._step.previous:
            return {**self.initial_local, **self._base.tensors}
        file = self._file(self._step.previous)
        if not file.exists():
            raise TrainError(
                f"cannot continue the local baseline: {file} was deleted; repeat the experiment"
            )
        stored = open_model(file)
        self._base = replace(
            self._base, tensors={name: stored[name] for name in self._base.tensors}
        )
        return {name: stored[name] for name in own}

    def _stored_state(self) -> Views:
        return open_model(self._file(self._step.previous)) if self._step.previous else {}

    def submit_evaluation(self) -> dict[str, float]:
        """Submit and return the metrics of the local model as it was before this step."""
        if not (self._step.previous or os.environ.get("ROOST_SEPARATE_FILES")):
            warn(
                "this device cannot hide the files of federated training from the local baseline; "
                "the comparison is invalid if the script loads saved state in round 1"
            )
        metrics = {LOCAL_BASELINE: self._samples, **(self._evaluation or {"num_samples": 0})}
        content = json.dumps(metrics | encode_pooled(self._pooled))
        (self._task.outputs / "metrics.json").write_text(content, encoding="utf-8")
        # The previous model stays, so that this task can be repeated.
        needed = self._file(self._step.previous), self._file(self._step.round)
        for file in set(needed[0].parent.glob("*")).difference(needed):
            file.unlink()
        return self._evaluation

    def submit_update(self) -> None:
        """Store the trained model, and submit only metrics."""
        file = self._file(self._step.round)
        file.parent.mkdir(parents=True, exist_ok=True)
        write_model(file, {**self._script_tensors(), **self.state.encode()})
        self.submit_evaluation()

    @property
    def _step(self) -> LocalStep:
        assert self._task.local_step is not None
        return self._task.local_step

    def _file(self, number: int) -> Path:
        model = self._uri.rpartition("/")[2].rpartition("_v")[0]
        return self.folder / f"{model}.local" / f"{self._task.experiment}-{number}.safetensors"
