"""`--model NAME[@VERSION]`, the argument that stands for it, and the default model."""

import json
import shlex
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from roost.cli.commands.models import (
    model,
    model_promotion,
    model_reading,
    model_serve,
    model_storage,
)
from roost.cli.options import CommandContext
from roost.client import models, streaming_inference
from roost.client.errors import RoostError
from roost.client.requests.idempotency import reject_conflicting_request
from roost.client.training_requests import resolve_alias
from roost.protocol.round.messages import ModelIndex
from roost.stats.api import Stats

from tests.support.partial_requests import partial_request

DIGEST = "a" * 64
ARCHIVE = f"files-{'0' * 24}"


def history(name):
    """Return versions 0 to 3, of which 1 is the best and 2 is in production."""
    versions = [
        {"version": number, "topic": f"fl/models/{name}_v{number}", "digest": DIGEST,
         "sha256": DIGEST, "size": 9, "form": "safetensors", "publish_id": "p",
         "evaluation": {"accuracy": accuracy, "num_samples": 300}}
        for number, accuracy in enumerate((0.5, 0.9, 0.7, 0.6))
    ]  # fmt: skip
    promotion = {"sequence": 1, "version": 2, "sha256": DIGEST, "time": "2027-01-01T00:00:00Z"}
    return {"latest": 3, "versions": versions, "promotions": [promotion]}


@pytest.fixture
def run(roost, monkeypatch, tmp_path):
    """Run a command against stored models. It fails with the version that it would use."""

    def report(_connection, version, *_args, **_options):
        raise RoostError(f"selected {getattr(version, 'topic', version)} {_args[:1]}")

    for module, names in {
        model: ("open_for_inference", "latest_with_content",
                "delegate_versioning_to_coordinator"),
        model_promotion: ("promote_version", "promotion_history"),
        model_reading: ("pull_version",),
        model_serve: ("serving_request",),
        model_storage: ("retain_version", "delete_model"),
        streaming_inference: ("open_for_inference",),
    }.items():  # fmt: skip
        for name in names:
            monkeypatch.setattr(module, name, report)
    monkeypatch.setattr(CommandContext, "connect", lambda _call: nullcontext(SimpleNamespace()))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "new.csv").write_text("a\n1\n")

    def run(line, stored=("global_model", "job", "best")):
        index = ModelIndex.decode(json.dumps({"models": {n: history(n) for n in stored}}).encode())
        for module in (model, model_promotion, model_reading, model_storage, models):
            monkeypatch.setattr(module, "model_index", lambda _connection: index)
        return roost("model", *shlex.split(line))

    return run


@pytest.mark.parametrize("command", ["pull", "export", "promote", "retain", "rollback", "answer"])
@pytest.mark.parametrize("flag", ["", "--model"])
def test_a_version_follows_the_name_in_the_argument_or_the_option(run, command, flag):
    for version, number in {"0": 0, "best": 1, "production": 2, "latest": 3}.items():
        assert f"selected fl/models/job_v{number} " in run(f"{command} {flag} job@{version}").err


@pytest.mark.parametrize(
    ("line", "selected"),
    [
        ("pull job", "fl/models/job_v3"),
        ("pull 1 --model job", "fl/models/job_v1"),
        ("pull best@latest", "fl/models/best_v3"),
        ("pull --model fl/models/job_v1", "fl/models/job_v1"),
        ("promote job", "fl/models/job_v3"),
        ("promote --model job", "fl/models/job_v3"),
        ("promote 1 --model job", "fl/models/job_v1"),
        ("predict new.csv --model job", "fl/models/job_v3"),
        ("predict new.csv --model job@best", "fl/models/job_v1"),
        ("promotions job", "job"),
        ("adopt --model job", "fl/models/job_v3"),
        ("serve job@production", "job (None,)"),
        ("serve --model job program:p", "job ('program:p',)"),
        ("remove job@best --yes", "job ((1,),)"),
        ("remove --model job@1 2 --yes", "job ((1, 2),)"),
        ("remove job --yes", "job (None,)"),
        # A version takes precedence over a model that is named like a version.
        ("pull", "fl/models/global_model_v3"),
        ("pull best", "fl/models/global_model_v1"),
        ("pull v2 --model job", "fl/models/job_v2"),
        ("pull --model best", "fl/models/best_v3"),
        ("pull latest --model job@production", "fl/models/job_v2"),
        ("pull job@production --model best", "fl/models/job_v2"),
        ("pull fl/models/job_v1 --model best", "fl/models/job_v1"),
        ("predict new.csv --model 2", "fl/models/global_model_v2"),
        ("predict new.csv --model best", "fl/models/global_model_v1"),
        ("predict new.csv --model best@latest", "fl/models/best_v3"),
        ("answer best", "fl/models/best_v3"),
    ],
)
def test_selected_version(run, line, selected):
    assert f"selected {selected}" in run(line).err


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("pull job@bset", "VERSION is a number, latest, best or production; got 'job@bset'"),
        ("remove job@ --yes", "got 'job@'"),
        ("pull 1 --model job@2", "give only one"),
        ("promote job --model best", "give only one"),
        ("promote", "specify what to promote"),
        ("promote 3 --model ''", "is empty"),
        ("promote ''", "is empty"),
        ("rollback 3 --model ''", "is empty"),
        ("adopt ''", "is empty"),
        ("rollback job", "`roost model rollback job@3`"),
        ("serve job@1", "`roost model promote` selects"),
        ("serve", "specify the model to serve"),
        ("adopt job@1", "only the latest"),
        ("promotions job@1", "give only its name"),
    ],
)
def test_an_unclear_selection_is_a_usage_error(run, line, message):
    result = run(line)
    assert (result.code, message in result.err) == (2, True), result.err


@pytest.mark.parametrize("line", ["pull", "export best", "predict new.csv", "promotions", "answer"])
def test_reading_uses_the_only_model_or_lists_the_choices(run, line):
    message = run(line, ("job", "trial_dictionary", ARCHIVE)).err
    assert "using job, the only model" in message
    assert "job" in message.partition("selected ")[2]
    assert "with --model NAME; available models: a, b\n" in run(line, ("b", "a")).err


@pytest.mark.parametrize("line", ["promote best", "rollback 1", "retain", "adopt"])
def test_writing_never_guesses_the_model(run, line):
    assert "with --model NAME; available models: job\n" in run(line, ("job",)).err


@pytest.mark.parametrize("line", ["pull v2", "predict new.csv --model v2"])
def test_the_only_models_name_is_not_taken_for_a_version(run, line):
    assert "write v2@latest for the model, or v2@v2" in run(line, ("v2",)).err


def test_training_starts_from_the_named_version(run):
    run("list")
    for reference, base in {
        "job": "job",
        "job@0": "fl/models/job_v0",
        "job@best": "fl/models/job_v1",
        "job@production": "fl/models/job_v2",
        "job@latest": "fl/models/job_v3",
    }.items():
        assert resolve_alias(Mock(), partial_request({"model_uri": reference})).model_uri == base


def test_a_repeated_request_may_name_only_the_same_version_or_an_alias():
    first = {"model_uri": "fl/models/job_v1"}
    for reference in ("job@1", "job@best"):
        reject_conflicting_request("round", "r", {"model_uri": reference}, first)
    for reference in ("job@2", "other@best"):
        with pytest.raises(RoostError, match="different request"):
            reject_conflicting_request("round", "r", {"model_uri": reference}, first)


def test_roc_takes_a_version(roost, monkeypatch):
    monkeypatch.setattr(Stats, "_classifier", find := Mock(side_effect=RoostError("stop")))
    roost("stats", "roc", "--dataset", "d", "--model", "job@best")
    find.assert_called_once_with("job", "best")
