"""Every display and alert channel agrees on each problem, when it opens and when it clears."""

import re
from collections import Counter
from contextlib import ExitStack

import pytest
from roost.coordinator.core.problems import ExperimentProblemCode
from roost.coordinator.core.round_problems import RoundProblemCode
from roost.doctor import service_health
from roost.manager.bindings import load
from roost.manager.core.bindings.topics import topics_of
from roost.protocol.task.problem_codes import ProblemCode
from roost.site.acl import mosquitto_acl
from roost.site.service_status import DOWN, RUNNING

from tests.support.chat_services import chat_services
from tests.support.uv import ROOT

from .scenarios import SCENARIOS
from .simulated_site import BROKEN, WORKING, Site

pytestmark = pytest.mark.system
UNDELIVERED = ProblemCode.ALERTS_UNDELIVERED


@pytest.fixture(scope="module")
def broker_url(tmp_path_factory, start_mosquitto):
    folder = tmp_path_factory.mktemp("broker")
    workloads = topics_of(load(ROOT / "workloads"))
    acl = mosquitto_acl(workloads, analysts=["ana"], viewers=["eye"], anonymous=True)
    (folder / "acl").write_text(acl)
    for port in start_mosquitto(folder, f"acl_file {folder}/acl\nset_tcp_nodelay true\n"):
        yield f"mqtt://127.0.0.1:{port}"


@pytest.fixture(scope="module")
def chats():
    with chat_services() as services:
        yield services


@pytest.fixture
def site(broker_url, chats, tmp_path, monkeypatch):
    monkeypatch.setattr(service_health, "find_missing_features", lambda *_, **__: [])  # Slow.
    with ExitStack() as stack:
        yield Site(stack, broker_url, tmp_path, chats)


def assert_displayed(site, row, *, is_open):
    """Check that all displays show the same problems, which are the row's while it is open."""
    shown, silent = site.read_displays(), row.silent if is_open else None
    codes = shown.codes["operator"]
    assert shown.codes == dict.fromkeys(shown.codes, codes)
    assert shown.is_healthy == {not codes}
    services = {name: DOWN if name == silent else RUNNING for name in site.servers}
    assert shown.services == [services] * len(shown.services)
    # The doctor also pings the services. The simulated site has no bindings or presences.
    assert shown.doctor - {"workloads", "proplets", str(silent).replace("-", " ")} == shown.titles
    if row.code != UNDELIVERED:
        codes -= Counter([UNDELIVERED])  # The broken channel is one, once a minute has passed.
    assert codes == Counter([row.code] if is_open and row.code else [])


def count_alerts(site, row):
    """Return how many alerts about the row's problem each working channel has received."""
    first, second = map(site.chats.texts, WORKING)
    assert first == second
    own = [text for text in first if ("channel" in text) == (row.code == UNDELIVERED)]
    assert all(row.subject in text for text in own), own
    return len(own)


@pytest.mark.parametrize("name", SCENARIOS)
def test_displays_and_alerts_agree(site, name):
    """WIRE-100, WIRE-102, WIRE-111, WIRE-113, WIRE-114, EXP-095."""
    row = SCENARIOS[name]
    steps = row.steps(site)
    next(steps)
    assert_displayed(site, row, is_open=True)
    assert (count_alerts(site, row), site.chats.texts(BROKEN)) == (bool(row.code), [])
    next(steps, None)
    assert_displayed(site, row, is_open=False)
    assert count_alerts(site, row) == 2 * bool(row.code)


def test_every_code_has_a_scenario_and_is_documented():
    codes = {*ProblemCode, *ExperimentProblemCode, *RoundProblemCode}
    guide = (ROOT / "docs/guides/operations/monitoring.md").read_text("utf-8")
    table = " ".join(
        re.findall(r"^\| (`.*?) \|", guide.partition("## Open problems")[2], re.MULTILINE)
    )
    assert {row.code for row in SCENARIOS.values()} - {None} == codes
    assert codes <= set(re.findall(r"`(\w+)`", table))
