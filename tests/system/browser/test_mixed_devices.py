"""Every kind of device in one round."""

import json
from contextlib import ExitStack
from pathlib import Path

import pytest
from roost.client_wasm import guest_path

from tests.support.platform_commands import run_on, running_on

from .conftest import Phone
from .deployment import LINUX, ROWS, Deployment
from .webdriver import missing_requirement, running

pytestmark = [pytest.mark.system, pytest.mark.thorough, pytest.mark.slow]
COMPUTERS = {"macbook": "darwin", "gaming-pc": "win32"}


def test_round_accepts_updates_from_linux_macos_windows_and_a_phone(
    site: Deployment, tmp_path: Path
) -> None:
    if (lacking := missing_requirement("chromium")) is not None:
        pytest.skip(f"SKIPPED LOUDLY: no chromium: {lacking}")
    with ExitStack() as stack:
        workers = []
        for name, system in COMPUTERS.items():
            home = tmp_path / name
            data = ("data", "import", site.csv, "--label", "side", "--data-dir", home / "data")
            assert run_on(system, *data).returncode == 0
            how = ("--node", name, "--broker", site.broker.url, "--dir", home)
            images = ("--set", f"file_images={guest_path().parent}")
            workers.append(stack.enter_context(running_on(system, "work", *how, *images, cwd=home)))
        phone = Phone(stack.enter_context(running("chromium", tmp_path)), site, "iphone")
        phone.pair()
        phone.use_csv()
        phone.plug_in()
        for worker in workers:
            worker.await_note("is waiting for tasks")
        everyone = [LINUX[0], *COMPUTERS, phone.device]
        site.start_round("r-all", everyone)
        for worker in workers:
            assert worker.await_line(lambda said: "task_id" in said)["message"] is None
        outcome = site.operator.wait("fl/rounds/r-all/complete")
    assert outcome["verdicts"] == dict.fromkeys(everyone, "accepted"), json.dumps(outcome)
    assert outcome["base_evaluation"]["num_samples"] == len(everyone) * (ROWS // 10)
