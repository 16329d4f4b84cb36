"""The dashboard and the phone page in Chromium, at the public URL."""

import json
from pathlib import Path

import pytest

from tests.support.programs import require_program
from tests.support.proxied_network import SITE, ProxiedNetwork
from tests.system.browser.dashboards import SAID, fill
from tests.system.browser.webdriver import running

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.thorough]


@pytest.mark.parametrize("behind_nginx", [False, True])
def test_a_phone_trains_and_the_dashboard_shows_it(
    network: ProxiedNetwork, tmp_path: Path, behind_nginx: bool
) -> None:
    """NET-006."""
    require_program("chromedriver")
    network.start_site("--phones", behind_nginx=behind_nginx)
    server = network.server
    server.run("roost model init --arch mlp --layers 64,32,10")
    invite = "roost device phone invite anna --model global_model --kind demo --json"
    link = json.loads(server.run(invite))["link"]
    with server.host.entered(), running("chromium", tmp_path / "browser", host=SITE) as page:
        page.open(link)
        page.await_phase("invited")
        page.click("start")
        if page.await_phase("standby", "waiting") == "standby":
            page.click("power")
        page.await_phase("waiting")
        output = server.run("roost round start --on anna --json")
        assert json.loads(output.splitlines()[-1])["verdicts"] == {"anna": "accepted"}
        page.when(SAID, "main", "This is version 1 of")

        page.open(f"https://{SITE}/#/devices")
        fill(page, token=(server.home / ".roost/dashboard/viewer-token").read_text().strip())
        page.run("document.querySelector('form').requestSubmit()")
        page.when(SAID, "main", "anna")
        assert [cookie["secure"] for cookie in page.call("GET", "/cookie")] == [True]
