"""Command lines that newcomers guess either work, or name the command that does."""

from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest
from roost.cli.commands.models import model, model_reading
from roost.cli.commands.tasks import schedule
from roost.client.errors import NotFound
from roost.modeling.dense_layers import ScriptModelError
from roost.site.context import SiteContext

from tests.support.cli import Roost


@pytest.fixture(autouse=True)
def _no_broker(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SiteContext, "connect", lambda _: nullcontext())
    monkeypatch.setattr(model, "model_index", lambda _: None)


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("fruit new.csv", "<fruit latest>"),
        ("fruit@best new.csv", "<fruit best>"),
        ("fruit --prompt hello", "<fruit latest>"),
        ("photos new.csv", "<global_model latest>"),
        ("typo.png new.csv", "cannot read typo.png"),
        ("typo new.csv --model fruit", "cannot read typo"),
        ("typo", "cannot read typo"),
    ],
)
def test_predict_takes_the_model_first(roost: Roost, monkeypatch, arguments, expected) -> None:
    def select(_index: None, name: str, which: str) -> None:
        raise NotFound(f"<{name} {which}>")

    monkeypatch.setattr(model_reading, "select_version", select)
    Path("new.csv").write_text("a\n1\n")
    Path("photos").mkdir()
    assert expected in roost("model", "predict", *arguments.split()).err


def test_export_of_a_scripts_model_saves_only_safetensors(roost: Roost, monkeypatch) -> None:
    def refuse(*_: object) -> None:
        raise ScriptModelError.for_model()

    saved = []
    monkeypatch.setattr(
        model_reading, "select_version", lambda *_: SimpleNamespace(topic="models/w_v3")
    )
    monkeypatch.setattr(model, "open_for_inference", refuse)
    monkeypatch.setattr(model, "download", lambda *arguments: saved.append(arguments[-1]))
    assert "`roost model pull models/w_v3 -o " in roost("model", "export", "w", "-o", "w.onnx").err
    assert roost("model", "export", "w", "-o", "w.safetensors").code == 0
    assert saved == ["w.safetensors"]


def test_schedule_logs_shows_the_last_run_or_a_period(roost: Roost, monkeypatch) -> None:
    state, shown = SimpleNamespace(last_run=None), []
    monkeypatch.setattr(schedule, "schedule_state", lambda *_: state)
    monkeypatch.setattr(schedule, "show_stored_logs", lambda _, *query: shown.append(query))
    assert "`roost schedule run tick`" in roost("schedule", "logs", "tick").err
    state.last_run = SimpleNamespace(task_id="tick:0300")
    roost("schedule", "logs", "tick")
    roost("schedule", "logs", "tick", "--since", "3d", "--on", "barn")
    assert shown == [("tick:0300", (), None), ("tick", ("barn",), "3d")]


@pytest.mark.parametrize(("guess", "verb"), [("download", "pull"), ("upload", "push")])
def test_download_and_upload_are_guesses(roost: Roost, guess: str, verb: str) -> None:
    assert f"roost model {verb} " in roost("model", guess, "--help").out
