"""Experiment files, `--set` and `--secure-aggregation` (PROJ-090, PROJ-092, PROJ-093)."""

import json
import re
import shlex
from pathlib import Path

import pytest
from roost.chassis.received_message import ReceivedMessage
from roost.cli.commands import experiment, try_script, tune
from roost.cli.help_sections import SectionedCommand
from roost.cli.hyperparams import format_assignments, parse_assignments
from roost.cli.rounds import settings_file
from roost.cli.rounds.settings_command import options_by_key
from roost.client.errors import RoostError
from roost.client.models import create_model
from roost.protocol.round.formats.model import encode_model
from roost.protocol.round.messages import ExperimentState

from tests.client.test_request_parity import front_ends, site
from tests.dashboard import messages
from tests.support.tutorial import Page

__all__ = ["front_ends", "site"]

GUIDE = Page("../guides/training/experiments.md")
HEADER = "[tool.roost.experiment]\n"
SCRIPT = "import roost.train as fl\n"
OWN_OPTIONS = (
    "import argparse\nparser = argparse.ArgumentParser()\n"
    "parser.add_argument('--set')\nparser.add_argument('--file')\n"
)


def write(name, text):
    Path(name).parent.mkdir(exist_ok=True)
    Path(name).write_bytes(text if isinstance(text, bytes) else text.encode())


def make_project(settings, script=SCRIPT):
    write("study/pyproject.toml", HEADER + settings)
    write("study/train.py", script)


@pytest.fixture
def start(front_ends, site, roost):
    """Run `roost experiment start`; return the command's result and the published request."""

    def run(flags=""):
        harness, (_, inbox, *_) = site
        harness.publish(*front_ends.retained)
        inbox.clear()
        result = roost("experiment", "start", "--detach", "--id", "x", *shlex.split(flags))
        assert result.code == 0, result.err
        return result, json.loads(inbox[0].payload)

    return run


@pytest.fixture
def simulate(roost, monkeypatch):
    """Run `roost try` up to the simulation; return the command's result and the configuration."""

    def run(line):
        runs = []
        monkeypatch.setattr(
            try_script, "_run_all", lambda *args, **_: runs.extend(args[2].values())
        )
        result = roost("try", *shlex.split(line))
        assert result.code == 0, result.err
        return result, runs[0]

    return run


def test_file_sends_the_same_request_as_the_flags(start):
    flags = "--model m --rounds 3 --on a,b,c -k 3 --round-time 60 --secure-aggregation --fresh"
    _, expected = start(f"{flags} --until patience=2 --set lr=0.05 --set layers=[8,4]")
    write(
        "pyproject.toml",
        f'{HEADER}model = "m"\nrounds = 3\non = ["a", "b", "c"]\nk = 3\nround-time = 60\n'
        "secure-aggregation = true\nfresh = true\nidle = false\nuntil = { patience = 2 }\n"
        "[tool.roost.experiment.set]\nlr = 0.05\nlayers = [8, 4]\n",
    )
    result, request = start()
    assert request == expected
    assert (request["update_type"], request["hyperparams"]["layers"]) == ("sum", [8, 4])
    assert "read settings from pyproject.toml" in result.err


@pytest.mark.parametrize(
    ("settings", "flags", "expected"),
    [
        ("rounds = 3", "--rounds 4", {"rounds": 4}),
        ("set = { lr = 1, epochs = 2 }", "--set lr=3", {"hyperparams": {"lr": 3, "epochs": 2}}),
        ('set = ["lr=1", "epochs=2"]', """--hyperparams '{"lr": 3}'""",
         {"hyperparams": {"lr": 3, "epochs": 2}}),
        ('on = "a"', "--on b,c", {"participants": ["b", "c"]}),
        ('on = { room = "lab" }', "--on b", {"participants": ["b"]}),
        ("round-time = 9", "--round-time 8", {"timeout_s": 8}),
        ("fresh = true", "--no-fresh", {"model_uri": "fl/models/m_v1"}),
        ("fresh = true", "--model m@1", {"model_uri": "fl/models/m_v1"}),
        ("fresh = false", "", {"model_uri": "fl/models/m_v1"}),
        ('update-type = "F16"', "--secure-aggregation", {"update_type": "sum"}),
        ("secure-aggregation = true\nsum-of = 3", "--no-secure-aggregation", {"update_type": None}),
    ],
)  # fmt: skip
def test_flags_override_the_file(start, settings, flags, expected):
    write("run.toml", settings)
    _, request = start(f"--model m --file run.toml {flags}")
    assert {name: request.get(name) for name in expected} == expected


def test_compression_never_switches_off_the_files_secure_aggregation(roost):
    write("run.toml", "secure-aggregation = true")
    result = roost("experiment", "start", "--file", "run.toml", "--update-type", "F16")
    assert (result.code, "--no-secure-aggregation" in result.err) == (2, True)


def test_json_request_replaces_pyproject_and_set_adds_to_it(start):
    write("pyproject.toml", f"{HEADER}rounds = 3")
    write("run.json", '\ufeff{"model_uri": "m", "hyperparams": {"lr": 1, "epochs": 2}}')
    _, request = start("--file run.json --set lr=3")
    assert (request["rounds"], request["hyperparams"]) == (10, {"lr": 3, "epochs": 2})


def test_file_with_a_bom_crlf_and_underscores(start):
    write("run.txt", "\ufeffround_time = 7\r\nper_round = '50%'\r\n")
    _, request = start("--model m --file run.txt")
    assert (request["timeout_s"], request["participants_per_round"]) == (7, 2)


def test_unrelated_broken_pyproject_is_ignored(start):
    write("pyproject.toml", "[project")
    assert "pyproject" not in start("--model m")[0].err


@pytest.mark.parametrize(
    ("content", "error"),
    [
        (f"{HEADER}round = 3", ":2: unknown key 'round' (did you mean 'rounds'?)"),
        (f"{HEADER}max_staleness = 3", "(did you mean 'late'?)"),
        (f"{HEADER}lr = 3", "For a hyperparameter, write set.lr"),
        (f"{HEADER}broker = 'x'", "pass --broker to the command"),
        (f"{HEADER}\nrounds = 0", ":3: invalid rounds: 0 is not in the range"),
        (f"{HEADER}rounds = 2.5", "invalid rounds"),
        (f"{HEADER}rounds = true", "invalid rounds"),
        (f"{HEADER}secure-aggregation = 'no'", "must be true or false"),
        (f"{HEADER}until = {{ acuracy = 1 }}", ":2: invalid until: --until acuracy"),
        (f"{HEADER}at = 02:00:00", "invalid at"),
        (f"{HEADER}set = 3", "set must be a table"),
        (f"{HEADER}set.lr = nan", "cannot hold"),
        (f"{HEADER}sum_of = 3\nsum-of = 4", "already set in line 2"),
        ("[tool.roost.experiment.set]\nsecure-aggregation = true", ":2: 'secure-aggregation'"),
        (f"{HEADER}epsilon = 8\nset.epsilon = 1", ":3: 'epsilon' under `set` gives no privacy"),
        (f"{HEADER}set.sum_of = 3", "gives no privacy"),
        (f"{HEADER}hyperparams.update_type = 'sum'", "gives no privacy"),
        (f"{HEADER}set = ['secure-aggregation=true']", "gives no privacy"),
        ("[tool.roost-experiment]\nrounds = 3", ":1: unknown table [tool.roost-experiment]"),
        ("\n[roost.experiment]\nrounds = 3", ":2: unknown table [roost.experiment]"),
        ("[tools.roost.experiment]\nrounds = 3", "did you mean [tool.roost.experiment]?"),
        ("[tool.rost.experiment]\nepsilon = 3", ":2: move 'epsilon' under"),
        ("[experiment]\nepsilon = 3", ":2: move 'epsilon' under"),
        ("[tool.roost]\nsum_of = 3", ":2: move 'sum_of' under"),
        ("secure-aggregation = true", ":1: move 'secure-aggregation' under"),
        (f"rounds = 3\n{HEADER}", ":1: move 'rounds' under"),
        ("[tool.roost.experiments]\nrounds = 3", "did you mean [tool.roost.experiment]?"),
        ("[[tool.roost.experiment]]\nrounds = 3", "expected one table"),
        (f"{HEADER}dataset = fruit", ":2: not TOML"),
        (f"{HEADER}rounds = 3".encode("utf-16"), "not UTF-8"),
    ],
)  # fmt: skip
def test_mistake_is_refused_with_its_line(roost, content, error):
    write("pyproject.toml", content)
    result = roost("experiment", "start")
    assert result.code == 2
    assert result.err.startswith("error: pyproject.toml:")
    assert error in result.err


def test_other_tools_tables_are_ignored(start):
    write("pyproject.toml", "[tool.foo.experiment]\nrounds = 3\n[tool.adam]\nepsilon = 1")
    assert "pyproject" not in start("--model m")[0].err


@pytest.mark.parametrize("assignment", ["epsilon=3", "secure_aggregation=true", "sum-of=3"])
def test_set_refuses_a_privacy_option(roost, assignment):
    result = roost("experiment", "start", "--set", assignment)
    assert (result.code, "gives no privacy protection" in result.err) == (2, True)


def test_a_scripts_own_epsilon_is_printed_as_hyperparams():
    words = [*format_assignments({"epsilon": 1, "lr": 2})]
    assert words == ["--hyperparams", '{"epsilon": 1}', "--set", "lr=2"]


def test_a_setting_appended_to_the_shown_file_takes_effect(start, site, roost):
    shown = show(site, roost, start("--model m --set lr=1")[1]).out
    write("again.toml", f"{shown}secure-aggregation = true\n")
    assert start("--file again.toml")[1]["update_type"] == "sum"


@pytest.mark.parametrize(
    ("line", "missing"),
    [
        ("experiment start --file run.toml", "epsilon, secure-aggregation"),
        ("experiment start --file run.json", "epsilon"),
        ("round start --epsilon 2", "secure-aggregation"),
        ("try study/train.py", "epsilon, secure-aggregation"),
        ("experiment start --file run.json --epsilon 2", None),
        ("experiment start --file pyproject.toml", None),
        ("experiment start", None),
    ],
)
def test_unread_privacy_settings_are_reported(roost, monkeypatch, line, missing):
    monkeypatch.setattr(SectionedCommand, "invoke", lambda *_: 0)
    write("pyproject.toml", f"{HEADER}epsilon = 3\nsecure-aggregation = true")
    write("run.toml", "rounds = 50")
    write("run.json", '{"update_type": "sum"}')
    write("study/train.py", SCRIPT)
    warned = re.findall("warning: pyproject.toml sets (.*), which", roost(*line.split()).err)
    assert warned == ([missing] if missing else [])


@pytest.mark.parametrize("header", ["", HEADER])
def test_a_file_in_the_project_should_have_the_header(simulate, header):
    make_project("")
    write("study/short.toml", f"{header}rounds = 1")
    result, _ = simulate("--file study/short.toml study")
    assert ("changing it needs a review" in result.err) == (not header)


@pytest.mark.parametrize(("settings", "flags"), [("", "--no-fresh"), ("fresh = false", "")])
def test_tune_refuses_no_fresh_without_a_version(roost, settings, flags):
    write("pyproject.toml", HEADER + settings)
    assert "use --model job@latest" in roost("tune", "--model", "job", *flags.split()).err


def test_tune_warns_that_a_varied_epsilon_is_a_hyperparameter(roost):
    result = roost("tune", "--vary", "epsilon=1,3", "--promote")
    assert "gives no privacy protection" in result.err


def test_empty_file_is_refused(roost):
    write("run.toml", "")
    assert "run.toml has no settings" in roost("experiment", "start", "--file", "run.toml").err


def test_help_works_beside_an_invalid_file(roost):
    write("pyproject.toml", f"{HEADER}round = 3")
    assert roost("experiment", "start", "-h").code == 0


def test_every_option_is_a_key_or_is_exempt():
    commands = (experiment.start, try_script.try_script, tune.tune)
    assert {key for command in commands for key in options_by_key(command)} == settings_file.KEYS
    for command in commands:
        for param in command.params:
            keys = {flag.lstrip("-") for flag in param.opts if flag.startswith("-")} - {"h"}
            if keys and not param.hidden:
                assert keys & (settings_file.KEYS | settings_file.COMMAND_LINE_ONLY), keys


def test_try_notes_and_ignores_the_keys_of_real_experiments(simulate):
    make_project(
        'rounds = 3\ndataset = "x"\nmodel = "m"\nper-round = "50%"\ndevices = 6\noutput = "m.pt"\n'
        "secure-aggregation = true\nset = { lr = 1, epochs = 2 }"
    )
    result, config = simulate("study --set lr=0.05")
    assert (config.rounds, config.devices, config.per_round, config.args) == (3, 6, 3, ())
    assert (config.update_type, config.hyperparams) == ("sum", {"lr": 0.05, "epochs": 2})
    assert Path(config.model) == Path("study/m.pt")
    assert "ignoring dataset, model, which only real experiments take" in result.err
    assert simulate("study/train.py")[1].rounds == 3


def test_variable_argument_overrides_the_files_hyperparameter(simulate):
    make_project('set.lr = 1\n[tool.roost.vary]\n"--lr" = "number"\n')
    assert simulate("study -- --lr 0.5")[1].hyperparams == {"lr": 0.5}


@pytest.mark.parametrize("program", ["study", "study/train.py", "train.ipynb"])
def test_scripts_own_set_and_file_reach_it_after_two_dashes(simulate, program):
    """PROG-075."""
    make_project("", SCRIPT + OWN_OPTIONS)
    cell = {"cell_type": "code", "source": SCRIPT + OWN_OPTIONS}
    write("train.ipynb", json.dumps({"cells": [cell]}))
    result, config = simulate(f"{program} --set lr=2 -- --set a=1 --file x.csv")
    assert (config.args, config.hyperparams) == (("--set", "a=1", "--file", "x.csv"), {"lr": 2})
    assert "warning: Roost takes --set, which" in result.err


@pytest.mark.parametrize(
    ("line", "is_simulated"),
    [("study", False), ("study --devices 3", True), ("study/train.py", True)],
)
def test_tune_takes_the_keys_for_its_kind_of_devices(roost, monkeypatch, line, is_simulated):
    make_project('dataset = "x"\ndevices = 5\nrounds = 3\npromote = true\nvary.lr = [0.1, 1]')
    calls = []

    def stop(_call, fields, grid, **given):
        calls.append((fields, grid, given))
        raise RoostError("stopped")

    monkeypatch.setattr(tune, "_simulate", stop)
    monkeypatch.setattr(tune, "_base_request", stop)
    result = roost("tune", *line.split(), "--", "--set", "a=1")
    assert result.err.endswith("error: stopped\n")
    [(fields, grid, given)] = calls
    assert (fields["rounds"], "data" in fields) == (3, not is_simulated)
    assert grid == ([{"lr": "0.1"}, {"lr": "1"}] if is_simulated else 2)
    assert (given["args"] if is_simulated else fields["project"].args) == ("--set", "a=1")


def test_set_keeps_types_and_nests_only_into_objects(simulate):
    make_project("set.net = { width = 8, depth = 2 }")
    _, config = simulate("study --set net.width=4 --set opt.lr=1e-3 --set act=relu --set bn=False")
    expected = {"net": {"width": 4, "depth": 2}, "opt.lr": 0.001, "act": "relu", "bn": False}
    assert config.hyperparams == expected
    values = {**expected, "text": "1", "none": None}
    assert parse_assignments(tuple(format_assignments(values))[1::2]) == values


def show(site, roost, request):
    harness, retained = site[0], messages.experiment("old")
    state = ExperimentState.decode(retained.payload).model_copy(update={"order": request})
    harness.publish(type(retained)(retained.topic, state.encode(), retain=True))
    return roost("experiment", "show", "old", "--toml")


@pytest.mark.parametrize(
    "flags",
    [
        "",
        "--fresh --rounds 3 --round-time 300 --strategy fedadam:lr=0.02 --until patience=2",
        "--secure-aggregation",
        "--secure-aggregation --sum-of 3 --guest-time 20 --evaluate-every 2",
        "--on room=lab --at 02:00 --zone Europe/Berlin --within 600 --idle --promote",
        "--at-least 2 --per-round 2 --choose fair --objective min:loss",
        "--on a,b --reserve c -k 1 --on-timeout aggregate --on-worse rollback",
        "--on a,b --test-on c --late 2 -k 2 --update-type topk:0.05 --model-type I8",
        "--on-power -k 2 --on a,b,c",
        "--work 400 --local-baselines",
        """--hyperparams '{"epsilon": 1e-8, "lr": 1}'""",
        "--dataset fruit --on a,b",
        """--set a.b=1 --set 'x=[1,null]' --set 'y={"z":"é\\u007f\\n"}' --set e=1e-9""",
    ],
)
def test_shown_file_repeats_the_request(start, site, roost, flags):
    _, request = start(f"--model m {flags}")
    result = show(site, roost, request)
    assert result.code == 0, result.err
    assert "not repeated" not in result.out
    write("again.toml", result.out)
    assert start("--file again.toml")[1] == request, result.out


def test_shown_file_names_the_program(start, site, roost):
    request = start("--model m")[1] | {"task_wasm_image": "program:p file:guest.wasm"}
    assert 'program = "p"\nimage = "file:guest.wasm"\n' in show(site, roost, request).out


def test_guide(start, site, roost):
    (output,) = (block for block in GUIDE.blocks if "read settings from" in block.text)
    settings, commands = GUIDE.code("toml")[0], output.above.text
    write("pyproject.toml", settings)
    content = encode_model(create_model("mlp", [2, 2], seed=0))  # The plan reads its metadata.
    site[0].publish(ReceivedMessage("fl/models/m_v0", content))
    flags = commands.splitlines()[0].removeprefix("roost experiment start --id first")
    result, request = start(f"{flags} --model m --fresh")
    printed = result.err + show(site, roost, request).out
    own = {
        "old": "first",
        '"m"': '"fruit"',
        '"a", "b", "c"': '"proplet-1", "proplet-2", "proplet-3"',
    }
    for here, in_guide in own.items():
        printed = printed.replace(here, in_guide)
    GUIDE.check("experiment file", printed)


def test_shown_file_of_a_private_project_keeps_epsilon_but_not_the_noise(start, site, roost):
    dp_sgd = {"epsilon": 3.0, "noise": 1.5, "clip": 2.0, "delta": 1e-05}
    image = "program:" + "a" * 64
    request = start("--model m")[1] | {"hyperparams": {"dp_sgd": dp_sgd}, "task_wasm_image": image}
    lines = show(site, roost, request).out.splitlines()
    assert {"epsilon = 3.0", "set.dp_sgd = { clip = 2.0, delta = 1e-05 }", f'image = "{image}"'} < {
        *lines
    }
    assert "larger than 16 KiB" in show(site, roost, None).err
