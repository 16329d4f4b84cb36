"""A service's `alerts.json` keeps its undelivered alerts."""

from roost.chassis.alerts.channels import create_channels
from roost.chassis.alerts.dispatcher import FILE_NAME, AlertDispatcher
from roost.chassis.alerts.settings import AlertSettings

# Never change this record. Its key is that of the command `cat >> received`.
RECORD = """{"queues": {"735b682608902dc6ebcfc089f26ae3cfcc12ff6f8b2ddb7c9127b473b5de5701":
{"alerts": [{"text": "roof is offline", "at": 100.0}], "dropped": 2,
"failure": {"since": 100.0, "reason": "exit code 3"}}},
"recent": [{"text": "roof is offline", "at": 100.0}]}"""


def test_recorded_alerts_are_delivered_once(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / FILE_NAME).write_text(RECORD)
    settings = AlertSettings(state_dir=tmp_path, alert_command="cat >> received")
    alerts = AlertDispatcher(settings, lambda: 160.0)
    assert [(c.for_s, c.reason) for c in alerts.failing_channels()] == [(60, "exit code 3")]
    alerts.send("roof is offline")
    while alerts.attempt(*create_channels(settings)):
        pass
    alert, notice = (tmp_path / "received").read_text().splitlines()
    assert (alert, "missed 2 " in notice) == ("roof is offline", True)
