"""The request loop of a script that `roost model serve` runs."""

import json
import os
import signal
import sys
from base64 import b64decode
from collections.abc import Callable
from contextlib import redirect_stdout, suppress
from pathlib import Path
from typing import Any

from roost.train.errors import UsageError
from roost.train.tasks import TaskSource
from roost.train.weights.model_files import read_metadata

Predictor = Callable[[Any], object]


def serve(load: Callable[[Path], Predictor], *, raw: bool = False) -> None:
    """Load the production model once, and answer messages until the service stops.

    An exception in the predictor becomes an answer with `error`. Its text goes only to the log,
    like printed text, because it may quote the message.

    Args:
        load: Takes the model's file and returns the predictor. That takes a message, and returns
            a JSON value, which may contain arrays and tensors.
        raw: Whether the predictor takes a message's bytes, such as an image, instead of its JSON.

    Raises:
        UsageError: If `roost model serve` did not start the script.
    """
    source = TaskSource(os.environ)
    if not source.has_tasks or "MODEL_NAME" not in source.first().env:
        raise UsageError("fl.serve needs a service; start it with `roost model serve NAME FOLDER`")
    task = source.first()
    file = task.inputs / "model"
    version = f"fl/models/{task.env['MODEL_NAME']}_v{_read_version(file)}"
    signal.signal(signal.SIGTERM, lambda *_: None)  # The input ends too; answer the rest first.
    sys.stdout.flush()
    with os.fdopen(os.dup(1), "w", encoding="ascii") as answers, redirect_stdout(sys.stderr):
        os.dup2(2, 1)
        predict = load(file)
        if not callable(predict):
            raise UsageError("the function given to fl.serve must return a function that predicts")
        for line in sys.stdin.buffer:
            answers.write(_answer(predict, json.loads(line), version, raw=raw) + "\n")
            answers.flush()


def _read_version(file: Path) -> object:
    if metadata := read_metadata(file):
        return metadata.get("version", 0)
    with suppress(ValueError):
        return json.loads(file.read_bytes()).get("version", 0)
    return 0


def _answer(predict: Predictor, envelope: dict[str, str], version: str, *, raw: bool) -> str:
    fields = {"topic": envelope["topic"], "model": version}
    payload = b64decode(envelope["payload"])
    try:
        message: Any = payload if raw else json.loads(payload)
    except (ValueError, RecursionError):
        return json.dumps({"error": "the message must be JSON", **fields})
    if isinstance(message, dict) and isinstance(message.get("id"), str | int):
        fields["id"] = message["id"]
    try:
        answer = {"prediction": predict(message), **fields}
        return json.dumps(answer, allow_nan=False, default=lambda array: array.tolist())
    except Exception as error:  # noqa: BLE001 - a bad message must not stop the service
        sys.stderr.write(f"cannot answer a message: {error!r:.500}\n")
        return json.dumps({"error": f"the prediction failed: {type(error).__name__}", **fields})
