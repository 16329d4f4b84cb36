"""A script whose own environment has a `roost.train` that uses only public seeds."""

import sys
from types import SimpleNamespace

import pytest
from roost.doctor.programs_and_mounts import check_programs
from roost.site.state_dir import StateDir

from tests.support.package_index import write_files


@pytest.mark.system
@pytest.mark.parametrize("is_outdated", [True, False])
def test_allow_and_the_doctor_name_a_script_with_predictable_seeds(roost, tmp_path, is_outdated):
    files = {"roost/__init__.py": "", "roost/train/__init__.py": ""}
    files |= {} if is_outdated else {"roost/train/task_seeds.py": ""}
    packages = write_files(tmp_path / "packages", files)
    write_files(tmp_path, {"train.py": "import roost.train"})
    options = ("--folder", tmp_path, "--env", f"PYTHONPATH={packages}")
    allowed = roost("program", "allow", "study", *options, "--", sys.executable, "train.py")
    assert allowed.code == 0, allowed
    report = repr(list(check_programs(SimpleNamespace(state=StateDir.at(".roost")))))
    warning = "roost.train from before 0.5.0"
    assert (warning in allowed.err, warning in report) == (is_outdated, is_outdated)
