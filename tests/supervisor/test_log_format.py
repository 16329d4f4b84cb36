"""`roost up` passes ROOST_LOG_FORMAT on to everything that it logs."""

import io
import json
import os

import pytest
from roost.doctor import log_parser
from roost.site.broker import BrokerLaunchPlan
from roost.site.device_enrollment import DeviceFolder
from roost.site.state_dir import StateDir
from roost.site.workload_folders import find_workload_folders
from roost.supervisor.local_roost import build_process_specs
from roost.supervisor.processes.log_sink import LogSink
from roost.supervisor.upstream_link import UpstreamLink

URL = "mqtt://127.0.0.1:1"


@pytest.fixture(autouse=True)
def json_logs(monkeypatch):
    monkeypatch.setenv("ROOST_LOG_FORMAT", "json")


def test_services_inherit_the_format(tmp_path):
    state = StateDir.at(tmp_path)
    plan = BrokerLaunchPlan(
        kind="external", host="127.0.0.1", port=1, url=URL, argv=(), description=""
    )
    for program in build_process_specs(state, plan, ["proplet-1"], find_workload_folders(None)):
        assert {**os.environ, **program.env}["ROOST_LOG_FORMAT"] == "json", program.name


def test_the_upstream_proplet_inherits_the_format(tmp_path):
    settings = {"ROOST_BROKER": URL, "ROOST_PROPLET_ID": "lab", "ROOST_DATA_DIR": str(tmp_path)}
    DeviceFolder(tmp_path / "upstream").write_settings(settings)
    program, _ = UpstreamLink(StateDir.at(tmp_path)).program(URL)
    assert {**os.environ, **program.env}["ROOST_LOG_FORMAT"] == "json"


def test_process_exit_is_logged_as_json_that_the_doctor_parses(tmp_path):
    sink = LogSink(tmp_path, None, ["manager"])
    sink.log_exit("manager", 0, 3, 1.0)
    sink.close()
    lines = (tmp_path / "manager.log").read_text().splitlines()
    assert json.loads(lines[0])["event"] == "process.ended"
    assert log_parser.parse_log(lines)[0].fields == {"code": "0", "in_a_row": "3", "again_s": "1.0"}


def test_a_starting_site_shows_only_warnings_on_the_console_but_logs_every_line(tmp_path):
    lines = [f"2027-01-04T15:58:31.263Z [{level}] a.b" for level in ("info", "warning")]
    sink = LogSink(tmp_path, console := io.StringIO(), ["manager"])
    sink.hides_routine_lines = True
    for line in lines:
        sink.write("manager", line)
    sink.close()
    assert [line.split()[3] for line in console.getvalue().splitlines()] == ["[warning]"]
    assert (tmp_path / "manager.log").read_text().splitlines() == lines
