"""A script that stays loaded pays for its libraries once, and sees them as it does alone."""

import os
import sys
from pathlib import Path

import numpy as np
import pytest

from .device import ScriptTask, warm_script

pytestmark = pytest.mark.new_interpreters
#: A library that takes long would be noticed by its users; this one tells who loaded it, and how.
LIBRARY = "import os\npid, told = os.getpid(), os.environ.get('TOLD')\n"
SCRIPT = """
import os
assert "TOLD" not in os.environ, "as the shell has it"
{}
import numpy as np
import roost.train as fl

model = {{"ahead": np.zeros(1), "told": np.zeros(1)}}
with fl.round(model, samples=1):
    {}
    model["ahead"][0] = library.pid == os.getppid()
    model["told"][0] = int(library.told or 0)
"""
FROZEN = """
import gc
import numpy as np
import roost.train as fl

model = {"frozen": np.zeros(1)}
with fl.round(model, samples=1):
    model["frozen"][0] = gc.get_freeze_count()
"""
BASE = {"ahead": np.zeros(1), "told": np.zeros(1)}
LAZY = """
import importlib
def __getattr__(name):
    if name != "library":
        raise AttributeError(name)
    return importlib.import_module("lazy." + name)
"""


@pytest.fixture
def libraries(tmp_path: Path) -> Path:
    """Return a folder with a library, alone and in a package that loads names when asked."""
    folder = tmp_path / "libraries"
    (folder / "lazy").mkdir(parents=True)
    (folder / "lazy/__init__.py").write_text(LAZY)
    for name in ("library.py", "lazy/library.py"):
        (folder / name).write_text(LIBRARY)
    return folder


def rounds(
    folder: Path, libraries: Path, script: str, *command: str, number: int = 3
) -> list[tuple[bool, int]]:
    """Run a script in rounds: whether the library was there already, and its variable."""
    file = folder / "work/train.py"
    file.parent.mkdir(exist_ok=True)
    file.write_text(script)
    tasks = [ScriptTask(folder / f"t{n}", BASE, n) for n in range(1, number + 1)]
    path = os.pathsep.join([str(libraries), *sys.path])
    words = (*(command or ("-m", "roost.train")), str(file))
    with warm_script(words, tasks[0], PYTHONPATH=path) as process:
        process.await_done()
        for task in tasks[1:]:
            process.run_task(task)
        _, err = process.finish()
    assert err == ""
    found = [task.updated_tensors() for task in tasks]
    return [(bool(each["ahead"][0]), int(each["told"][0])) for each in found]


@pytest.mark.parametrize(
    ("first", "within"),
    [
        ("import library", ""),
        ("from lazy import library", ""),
        ("from helper import library", ""),
        ("from project.deep import library", ""),
    ],
)
def test_leading_imports_are_preloaded_before_the_first_task(
    tmp_path: Path, libraries: Path, first: str, within: str
) -> None:
    """Includes lazily loaded names and the imports of the project's modules."""
    project = tmp_path / "work/project"
    project.mkdir(parents=True)
    (tmp_path / "work/helper.py").write_text("import library\nLIMIT = max(1, 2)\n")
    (project / "__init__.py").write_text("")
    (project / "deep.py").write_text("from .deeper import library\n")
    (project / "deeper.py").write_text("from lazy import library\n")
    found = rounds(tmp_path, libraries, SCRIPT.format(first, within or "pass"), number=1)
    assert found == [(True, 0)]


@pytest.mark.parametrize(
    ("first", "within"),
    [
        ("", "import library"),
        ("import lazy", "from lazy import library"),
        ("for each in ('a', 'b'):\n    print(each)\nimport library", "pass"),
    ],
)
def test_imports_of_a_task_are_preloaded_for_the_next_task(
    tmp_path: Path, libraries: Path, first: str, within: str
) -> None:
    found = rounds(tmp_path, libraries, SCRIPT.format(first, within))
    assert found == [(False, 0), (True, 0), (True, 0)]


@pytest.mark.parametrize(
    ("line", "at_once"),
    [
        ("os.environ['TOLD'] = '7'", True),
        ("os.environ.setdefault('TOLD', str(3 + 4))", True),
        ("os.environ |= {'TOLD': '7'}", True),
        ('exec(\'import os; os.environ["TOLD"] = "7"\')', False),
        ("import settings", True),
        ("if 'TOLD' not in os.environ:\n    os.environ['TOLD'] = '7'", False),
    ],
)
def test_preloaded_library_sees_environment_variables_set_by_the_script(
    tmp_path: Path, libraries: Path, line: str, at_once: bool
) -> None:
    """Libraries read variables such as HF_HUB_OFFLINE only once, at import."""
    (tmp_path / "work").mkdir()
    (tmp_path / "work/settings.py").write_text("import os\nos.environ['TOLD'] = '7'\n")
    found = rounds(tmp_path, libraries, SCRIPT.format(f"{line}\nimport library", "pass"), number=2)
    assert found == [(at_once, 7), (True, 7)]


@pytest.mark.parametrize(("first", "within"), [("import library", "pass"), ("", "import library")])
def test_process_that_holds_a_gpu_is_not_forked(
    tmp_path: Path, libraries: Path, first: str, within: str
) -> None:
    """CUDA fails in forked processes. An open file stands in for the GPU."""
    gpu = tmp_path / "gpu"
    gpu.write_text("")
    (libraries / "library.py").write_text(f"{LIBRARY}held = open({str(gpu)!r})\n")
    start = f"import roost.train.project.preload as a\na._GPU_DEVICE_FILES = ({str(gpu)!r},)\n"
    start += "from roost.train.__main__ import main\nmain()\n"
    (tmp_path / "start.py").write_text(start)
    command = str(tmp_path / "start.py")
    found = rounds(tmp_path, libraries, SCRIPT.format(first, within), command)
    assert found == [(False, 0)] * 3


def test_edited_library_is_reloaded(tmp_path: Path, libraries: Path) -> None:
    """This matters for packages installed with `pip install --editable`."""
    edit = "import pathlib; pathlib.Path(library.__file__).write_text('pid = 0; told = 5')"
    found = rounds(tmp_path, libraries, SCRIPT.format("import library", edit), number=2)
    assert found == [(True, 0), (False, 5)]


def test_preloaded_objects_are_frozen_so_tasks_share_their_memory(tmp_path: Path) -> None:
    """Regression: the first garbage collection copied 90 MB of pages with PyTorch."""
    file = tmp_path / "train.py"
    file.write_text(FROZEN)
    task = ScriptTask(tmp_path / "t1", {"frozen": np.zeros(1)})
    with warm_script(("-m", "roost.train", str(file)), task) as process:
        process.await_done()
        process.finish()
    assert task.updated_tensors()["frozen"][0] > 0
