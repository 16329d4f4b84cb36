"""The manager's `host-problems.json` keeps its open problems and undelivered alerts."""

from unittest.mock import Mock

from roost.chassis.host_problems import FILE_NAME, HostProblemMonitor
from roost.protocol.task.topics import HOST_PROBLEMS

# Never change this record.
RECORD = """{"problems": {"entries": [{"problem": {"code": "disk_full", "kind": "server",
"subject": "disk", "since": "2027-01-02T04:00:00+00:00", "text": "is nearly full", "cause": null,
"fix": "Free up space"}, "began_at": 1798862400.0, "is_alerted": true}], "omitted": {}},
"unsent": ["server disk is nearly full"]}"""


def test_recorded_problem_stays_open_and_its_alert_is_delivered(tmp_path):
    file, delivered = tmp_path / FILE_NAME, []
    file.write_text(RECORD)
    monitor = HostProblemMonitor(
        Mock(),
        HOST_PROBLEMS.template,
        file,
        lambda _at: (),
        deliver=delivered.append,
        alert_after_s=60,
    )
    monitor.send_alerts()
    (entry,) = monitor.problems().entries
    assert (entry.problem.code, entry.is_alerted) == ("disk_full", True)
    assert delivered == ["server disk is nearly full"]
