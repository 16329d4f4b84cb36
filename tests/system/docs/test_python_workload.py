"""The tutorial on Python and JavaScript workloads, as printed except for the broker's port."""

import json
import shutil
from collections.abc import Callable, Iterator
from importlib.util import find_spec
from pathlib import Path
from subprocess import CompletedProcess

import pytest

from tests.support.enrolled_devices import up
from tests.support.ports import free_port
from tests.support.workload_tutorial import COMMANDS, FILES, OUTPUTS, build, run_script

pytestmark = [
    pytest.mark.extra,
    pytest.mark.system,
    pytest.mark.slow,
    pytest.mark.skipif(
        shutil.which("mosquitto_pub") is None, reason="SKIPPED LOUDLY: mosquitto_pub is missing"
    ),
]

Shell = Callable[[str], CompletedProcess[str]]


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[Shell]:
    """Start the tutorial's Roost, and return a function that runs a script beside it."""
    port = free_port()
    with up(*COMMANDS["up"].split()[2:], "--port", port, "--state", tmp_path / ".roost"):
        yield lambda script: run_script(script.replace("-p 1883", f"-p {port}"), tmp_path)


@pytest.mark.skipif(
    find_spec("componentize_py") is None, reason="SKIPPED LOUDLY: componentize-py is missing"
)
def test_python_workload_runs_within_default_limits_and_reports_tracebacks(
    shell: Shell, tmp_path: Path
) -> None:
    """GUEST-005, GUEST-008."""
    build("python", tmp_path)
    result = shell(COMMANDS["push"] + COMMANDS["launch python"] + COMMANDS["failure"])
    printed = result.stdout + result.stderr
    assert OUTPUTS["launch python"] in result.stdout, printed
    assert "compiled on 1 of 1 proplets" in printed
    assert result.returncode == 1
    assert f"it raised {OUTPUTS['failure'].strip()}" in printed
    assert 'app.py", line 14, in run' in printed


@pytest.mark.thorough
@pytest.mark.skipif(shutil.which("npm") is None, reason="SKIPPED LOUDLY: npm is missing")
@pytest.mark.parametrize("main", ["function main() {", "async function main() { await null;"])
def test_javascript_workload_runs_and_reports_errors(
    shell: Shell, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, main: str
) -> None:
    """`make test-javascript` runs this test, which downloads jco (GUEST-005, GUEST-008)."""
    monkeypatch.setitem(FILES, "app.js", FILES["app.js"].replace("function main() {", main))
    build("javascript", tmp_path)
    result = shell(COMMANDS["launch javascript"] + COMMANDS["failure"])
    printed = result.stdout + result.stderr
    assert OUTPUTS["launch javascript"] in result.stdout, printed
    state = json.loads(shell("roost task show means-2 --json").stdout)
    assert "not a temperature: warm" in state["stderr_tail"], printed
