"""Users' bindings follow the built-in ones across upgrades (BIND-005, BIND-006).

``python -m tests.upgrade.test_bindings`` adds changed files in `workloads/` to the history.
"""

import re
import shutil
import subprocess
import tomllib
from dataclasses import asdict
from functools import cache
from pathlib import Path

import pytest
from roost.manager.binding_history import read_binding_history
from roost.manager.binding_layers import BindingLayers
from roost.manager.bindings import InvalidBindingsError, load
from roost.manager.core.bindings.launch_expansion import render
from roost.manager.core.bindings.parser import read_binding
from roost.manager.core.bindings.string_templates import TemplateContext

from tests.support.releases import RELEASES

ROOT = Path(__file__).parents[2]
BUILT_IN, HISTORY = ROOT / "workloads", ROOT / "libs/site/src/roost/site/binding_history"
ROUNDS = "federated-learning.toml"
CURRENT = (BUILT_IN / ROUNDS).read_text()
LONG_KEY = ".".join("a" * 900)  # Python 3.14 rejects a key of more than 1,000 parts.
EXTENDS = f'extends = "{ROUNDS}"\n'
START = '[[launch]]\ntopic = "fl/rounds/start"\n'
REQUEST = {"round_id": "r", "model_uri": "m", "task_wasm_image": "i", "participants": ["a"]}


def record(name: str, text: str) -> None:
    """Add a file to the history, without its comments, unless it equals the last version."""
    folder = HISTORY / Path(name).stem
    versions = sorted(folder.glob("*.toml"))
    if not versions or tomllib.loads(versions[-1].read_text()) != tomllib.loads(text):
        folder.mkdir(parents=True, exist_ok=True)
        bare = re.sub(r"(?m)^ *#.*\n| +# .*", "", text).lstrip()
        (folder / f"{len(versions) + 1:03}.toml").write_text(bare)


@cache
def released(release: str) -> dict[str, str]:
    """Return the texts of a release's built-in files by name."""

    def git(*words: str) -> str:
        return subprocess.check_output(["git", *words], cwd=ROOT, text=True)

    names = git("ls-tree", "--name-only", f"{release}:workloads").split()
    return {name: git("show", f"{release}:workloads/{name}") for name in names}


def rules(binding) -> dict:
    """Return a binding's rules without their locations, and with unordered tables."""

    def unordered(value):
        is_table = isinstance(value, tuple) and all(isinstance(item, tuple) for item in value)
        return sorted(value, key=lambda item: item[0]) if is_table else value

    ignored = {"where", "file", "sha256"}
    return asdict(
        binding, dict_factory=lambda items: {k: unordered(v) for k, v in items if k not in ignored}
    )


def as_written(text: str) -> dict:
    return rules(read_binding("", text.encode()))


def task(binding, **fields) -> dict:
    """Return the task that a binding's first rule launches for a round request."""
    rule = binding.launches[0]
    return render(rule.task, TemplateContext(REQUEST | fields, dict(rule.defaults), "a"))


@pytest.fixture
def loaded(tmp_path):
    """Save a file as Windows Notepad does, and load it as a manager without `roost up` does."""

    def save_and_load(text: str, name: str = ROUNDS):
        (tmp_path / name).write_text(text, encoding="utf-8-sig", newline="\r\n")
        return next(binding for binding in load(tmp_path).files if binding.file == name)

    return save_and_load


def test_history_ends_with_the_built_in_files():
    """To fix a failure, run `python -m tests.upgrade.test_bindings`."""
    latest = {name: versions[-1] for name, versions in read_binding_history().items()}
    assert latest == {f.name: tomllib.loads(f.read_text()) for f in BUILT_IN.glob("*.toml")}


@pytest.mark.parametrize("release", RELEASES)
def test_unedited_copies_equal_the_built_in_files(release, loaded):
    for name, text in released(release).items():
        assert tomllib.loads(text) in read_binding_history()[name]
        assert rules(loaded(text, f"my-{name}")) == as_written((BUILT_IN / name).read_text())


@pytest.mark.parametrize("release", RELEASES)
@pytest.mark.parametrize(
    ("old", "new"),
    [
        ('guest_s = "604800"', 'guest_s = "60"'),
        ('image = "{task_wasm_image}"', 'image = "program:mine"\nretries = 2'),
        ("limits = { ", "limits = { stdout_mb = 2, "),
        ('mounts = ["{hyperparams.dataset}?"]', 'mounts = ["{hyperparams.dataset}", "more"]'),
        ('ROUND_ID = "{round_id}"', ""),
        ('file = "update"', 'file = "delta"'),
        ('to = "fml/updates"', 'to = "mine/updates"'),
    ],
)
def test_copy_keeps_an_edit_and_gains_everything_else(release, old, new, loaded):
    text = released(release)[ROUNDS]
    assert old in text
    assert rules(loaded(text.replace(old, new, 1))) == as_written(CURRENT.replace(old, new, 1))


@pytest.mark.parametrize("release", ["74215343", "800f087e"])
@pytest.mark.parametrize("lines", ["SUM_DEVICES.*", r"\[\[forward]]\nfrom.*total.*\n.*"])
def test_deleted_lines_stay_deleted(release, lines, loaded):
    text = re.sub(lines, "", released(release)[ROUNDS])
    assert rules(loaded(text)) == as_written(re.sub(lines, "", CURRENT))


@pytest.mark.parametrize("default", ["{}", '{"step":5}'])
def test_copy_edited_for_0_3_0_gains_per_client_hyperparameters(default, loaded):
    text = (
        released("74215343")[ROUNDS]
        .replace("[[launch]]\n", "[[launch]]\nconfirm_charges = true\n")
        .replace('hyperparams = "{}"', f"hyperparams = '{default}'\nsum_encoding = 'compatible'", 1)
        .replace("\nSTEPS", '\nSUM_ENCODING = "{sum_encoding}"\nSTEPS')
    )
    fields = {"hyperparams": {"step": 1}, "client_hyperparams": {"a": {"step": 10}}}
    assert task(loaded(text), **fields)["env"]["HYPERPARAMS"] == '{"step":10}'
    assert task(loaded(text))["env"]["HYPERPARAMS"] == default


def test_defaults_follow_the_templates_that_the_user_edited(loaded):
    """An unused default would make clients believe that the binding supports DP-SGD."""
    binding = loaded(
        released("aaa6c3a")[ROUNDS]
        .replace('name = "model"', 'name = "base"')
        .replace('"{hyperparams}"', '"[{hyperparams}]"')
        .replace('timeout_s = "300"\nupdate_type = "F32"', 'timeout_s = "77"')
        .replace("{update_type}", "F16")
    )
    defaults = dict(binding.launches[0].defaults)
    assert not {"hyperparams.dp_sgd.input", "client_hyperparams"} & set(defaults)
    assert (task(binding)["env"]["HYPERPARAMS"], task(binding)["deadline_s"]) == ("[{}]", 77)


def test_memory_cap_does_not_become_a_minimum(loaded):
    text = released("d25cc5a")[ROUNDS].replace("limits = { ", "limits = { memory_mb = 64, ")
    assert task(loaded(text))["limits"] == {"memory_mb": 64, "wall_s": 604800, "out_mb": 321}


def test_independent_bindings_are_loaded_as_written(loaded):
    own = START + 'key = "{round_id}"\ntask.image = "program:mine"'
    for text in (own, "extends = false\n" + released("f7e1246")[ROUNDS]):
        assert rules(loaded(text)) == as_written(text)


def test_copy_that_cannot_be_merged_still_loads_with_a_warning(loaded, tmp_path):
    loaded('[[forward]]\nfrom = "fl/+/+/total"\nto = "totals"', "mine.toml")
    text = released("aaa6c3a")[ROUNDS]
    assert rules(loaded(text)) == as_written(text)
    (warning,) = BindingLayers(tmp_path, BUILT_IN).resolve()[1]
    assert re.match(f"{ROUNDS} ignores newer request fields.*mine.toml:1", warning)


@pytest.mark.parametrize("name", [ROUNDS, "my-rounds.toml"])
@pytest.mark.parametrize("setup", ["roost up", "clone", "manager alone"])
def test_the_manuals_extension_changes_only_what_it_lists(setup, name, tmp_path):
    page = (ROOT / "docs/guides/tasks/workloads.md").read_text()
    if setup == "clone":
        shutil.copytree(BUILT_IN, tmp_path, dirs_exist_ok=True)
    (tmp_path / name).write_text(re.search(r"```toml\n(extends[^`]*)", page)[1])
    layers = BindingLayers(tmp_path, BUILT_IN if setup == "roost up" else None)
    bindings, warnings = layers.resolve()
    (binding,) = (file for file in bindings.files if file.file in {name, ROUNDS})
    expected = (
        CURRENT.replace('= "train"', '= "scans"')
        .replace('"{guest_s}"', "600", 1)
        .replace("\nSUM_DEVICES", "\n#", 1)
    )
    assert (rules(binding), warnings) == (as_written(expected), [])


def test_extension_adds_and_removes_entries_of_an_edited_copy(loaded):
    loaded(released("d25cc5a")[ROUNDS].replace("604800", "60"))
    text = f"""{EXTENDS}{START}defaults.hyperparams = '[1]'
        task.outputs = [{{ file = "log", topic = "logs/{{each}}" }}]
        [[launch]]
        topic = "fl/rounds/evaluate"
        remove = true"""
    binding = loaded(text, "mine.toml")
    request = task(binding)
    assert [output["file"] for output in request["outputs"]] == ["update", "log"]
    assert (request["env"]["HYPERPARAMS"], request["limits"]["wall_s"]) == ("[1]", 60)
    assert [rule.topic for rule in binding.launches] == ["fl/rounds/start", "fl/consents/start"]


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("extends = true", "1: 'extends' must be a file name"),
        ('\nextends = "rounds.toml"', f"2: cannot extend 'rounds.toml'.* {ROUNDS}"),
        (EXTENDS + START.replace("start", "strat"), "2: .*write topic = 'fl/rounds/start'"),
        (EXTENDS + START + 'task.env.remove = ["STEP"]', "4: cannot remove 'STEP'.* STEPS"),
        (EXTENDS + START.replace("start", "evaluate") + "task.imag = ''", "4: unknown key 'imag'"),
        (EXTENDS + "launch = 1", r"2: write it as \[\[launch"),
        pytest.param(
            EXTENDS + "[K]\nK = {K = 1}".replace("K", LONG_KEY), "1: nested too deeply", id="deep"
        ),
    ],
)
def test_invalid_extension_is_reported_with_its_line(text, error, loaded):
    with pytest.raises(InvalidBindingsError, match=f"mine.toml:{error}"):
        loaded(text, "mine.toml")


if __name__ == "__main__":
    for file in BUILT_IN.glob("*.toml"):
        record(file.name, file.read_text())
