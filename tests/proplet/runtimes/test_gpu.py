"""Programs that may use a GPU. The driver's files are imitated."""

import os
import sys

import pytest
from roost.proplet.guest import Stopper
from roost.proplet.runtimes.program import gpu, runtime
from roost.site.device.allowed_programs import read_programs
from structlog.testing import CapturingLogger

from tests.proplet.programs import PYTHON, allowed_program, run_request, sandboxed
from tests.support.cli import roost

__all__ = ["roost"]


@pytest.mark.parametrize(
    ("name", "value", "fields", "expected"),
    [
        ("CUDA_VISIBLE_DEVICES", "3", {"devices": ["gpu"]}, "3"),
        ("ROCR_VISIBLE_DEVICES", "", {"devices": ["gpu"]}, ""),
        ("LD_LIBRARY_PATH", "/opt/a", {"devices": ["gpu"], "env": {"LD_LIBRARY_PATH": "/b"}}, "/b"),
        ("LD_LIBRARY_PATH", "/opt/a", {}, "None"),
    ],
)
def test_a_gpu_program_inherits_the_owners_selection(
    tmp_path, monkeypatch, name, value, fields, expected
):
    monkeypatch.setenv(name, value)
    program = allowed_program(
        tmp_path, [*PYTHON, f"import os; print(os.getenv({name!r}))"], **fields
    )
    program.run(run_request(tmp_path), Stopper(), None)
    assert (tmp_path / "stdout").read_text() == f"{expected}\n"


@sandboxed
@pytest.mark.parametrize(
    ("present", "is_reported"),
    [("_NVIDIA_DRIVER", True), ("_NVIDIA_DRIVER _NVIDIA_UVM", False), ("", False)],
)
def test_a_missing_cuda_module_is_logged_with_its_fix(tmp_path, monkeypatch, present, is_reported):
    for name in ("_NVIDIA_DRIVER", "_NVIDIA_UVM", "_JETSON"):
        monkeypatch.setattr(gpu, name, tmp_path if name in present else tmp_path / "absent")
    logs = CapturingLogger()
    monkeypatch.setattr(runtime, "get_logger", lambda: logs)
    allowed_program(tmp_path, [*PYTHON, "pass"], devices=["gpu"]).run(
        run_request(tmp_path), Stopper(), None
    )
    assert ("nvidia-modprobe -u -c=0" in str(logs.calls)) == is_reported


def test_roost_work_passes_env_to_its_command(roost, tmp_path, monkeypatch):
    monkeypatch.setattr(os, "environ", dict(os.environ))
    monkeypatch.setattr("roost.cli.device.foreground_proplet.run_proplet", lambda *_: 0)
    site = ("--node", "n", "--broker", "mqtt://127.0.0.1:1", "--dir", tmp_path / "device")
    result = roost("work", *site, "--no-sandbox", "--env", "HF_HOME=/models", "--", sys.executable)
    assert result.code == 0, result
    (entry,) = read_programs(tmp_path / "device/work.toml").values()
    assert entry.env["HF_HOME"] == "/models"
