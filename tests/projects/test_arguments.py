"""A project's command line, from its declaration to the device's check (PROJ-050)."""

import json

import pytest
from roost.client.errors import UsageError
from roost.client.projects.arguments import declare_arguments, merge_hyperparams
from roost.client.projects.packing import Project, pack_project
from roost.client.rounds import round_options_to_fields
from roost.projects.errors import ProjectError

from tests.projects.conftest import pack

VARY = {
    "--lr": {"min": 0, "max": 1},
    "--shift": "number",
    "opt.lr": "number",
    "+amp": [True, False],
    "--dataset": ["a", "007"],
}


@pytest.mark.parametrize(
    ("fixed", "words", "expected"),
    [
        ("", "--lr=1e-3 --fast", "--fast --lr 0.001"),
        ("", "--shift -1e-9 --lr 1", "--lr 1 --shift=-1e-09"),
        ("--lr 0.1 fit", "--lr 1.0", "--lr 1.0 fit"),
        ("--lr 0.1 fit", "", "--lr 0.1 fit"),
        ("", "opt.lr=2 a=b -cn big", "a=b opt.lr=2 -cn big"),
        ("", "+amp=true --dataset 007", "+amp=true --dataset 007"),
        ("", "--lr 1 -- --lr x", "--lr 1 -- --lr x"),
    ],
)
def test_device_rebuilds_the_command_line(fixed, words, expected):
    arguments, values = declare_arguments({"args": fixed.split(), "vary": VARY}, words.split())
    assert "dataset" not in values
    assert (
        list(arguments.for_task(["evaluate"], {"HYPERPARAMS": json.dumps(values)}))
        == expected.split()
    )


@pytest.mark.parametrize(
    "value", ["${oc.env:HOME}", "1,2", "1\n", "1e999", float("nan"), [1], {}, None]
)
@pytest.mark.parametrize("key", ["opt.lr", "amp"])
def test_device_refuses_undeclared_values(key, value):
    arguments, _ = declare_arguments({"vary": VARY}, ())
    with pytest.raises(ProjectError, match=f"{key} must be"):
        arguments.for_task((), {"HYPERPARAMS": json.dumps({key: value})})


@pytest.mark.parametrize(
    ("vary", "words", "message"),
    [
        (VARY, "--lr 2", "--lr must be a number from 0 up to 1, got '2'"),
        (VARY, "--lr", "got ''"),
        (VARY, "--lr 1 fit", "goes after 'fit'"),
        (VARY, "--lr 1", "hyperparameter lr is 0.5"),
        ({"--name": "text"}, "", "Free text cannot vary"),
        ({"opt": {"lr": "number"}}, "", "needs quotes"),
        ({"--lr": "number", "lr": "number"}, "", "collide"),
    ],
)
def test_mistakes_are_named(vary, words, message):
    with pytest.raises(UsageError, match=message):
        merge_hyperparams(*declare_arguments({"vary": vary}, words.split()), {"lr": 0.5})


@pytest.mark.parametrize("options", [{"args": ["-x"]}, {"project": ".", "args": "-x 1"}])
def test_sdk_never_drops_arguments(options):
    with pytest.raises(UsageError, match=r"^args"):
        round_options_to_fields(options)


def test_only_fixed_arguments_change_the_digest(tmp_path):
    def digest(*words):
        return pack_project(Project(tmp_path / "p"), [], str, task_args=words).digest

    assert pack(tmp_path / "p", {}).digest == digest("free")
    declared = pack(tmp_path / "p", {"pyproject.toml": '[tool.roost.vary]\n-n = "number"'})
    assert declared.digest == digest("-n", "2") != digest("free")


def test_a_manifest_omits_unused_fields(tmp_path):
    """An approval names the manifest's digest, which must not change (PROJ-051)."""
    plain = pack(tmp_path / "p", {}).bundle
    assert b"arguments" not in plain
    assert b"attachments" not in plain
    declared = pack(tmp_path / "p", {"pyproject.toml": '[tool.roost]\nargs = ["-x"]'})
    assert b"arguments" in declared.bundle
