"""The recorded activity, alert channels and announcements of a device still load."""

import shutil
from pathlib import Path
from unittest.mock import patch

import pytest
from roost.chassis.alerts.dispatcher import AlertDispatcher
from roost.proplet.adapters.activity import ACTIVITY_FILE, read_activity
from roost.proplet.adapters.owner_alerts import CHANNELS_FILE, ProjectAnnouncer, load_alert_settings

RECORDINGS = sorted(Path(__file__).with_name("owner_status").iterdir())
# Never change these records.
OFFLINE_ACTIVITY = '{"running": [], "last_used": {}, "faults": [], "offline_since": 1800000000.0}'
ANNOUNCED = '["58f36880caab1326e7dd211799f8284a28029b6da5bc39bf0551350a79b38314"]'


@pytest.mark.parametrize("state", RECORDINGS, ids=lambda path: path.name)
def test_recorded_activity_and_channels_load(state):
    activity, alerts = read_activity(state), load_alert_settings(state, "clinic", {})
    assert activity.running[0].local_topics == ("$local/air",)
    assert activity.last_used["cohort"].requested_by == "ada"
    assert activity.faults[0].code == "service_flagging"
    assert (alerts.alert_command.split()[0], len(alerts.alert_urls)) == ("mail", 2)


def test_recorded_start_of_an_outage_loads(tmp_path):
    (tmp_path / ACTIVITY_FILE).write_text(OFFLINE_ACTIVITY)
    assert read_activity(tmp_path).offline_since == 1_800_000_000


@pytest.mark.parametrize(("announced", "alerts"), [(ANNOUNCED, 0), ("[]", 1)], ids=["once", "new"])
def test_recorded_announcement_is_not_repeated(tmp_path, announced, alerts):
    """PROJ-100."""
    shutil.copytree(Path(__file__).parent / "projects/1/projects", tmp_path / "projects")
    shutil.copy(RECORDINGS[0] / CHANNELS_FILE, tmp_path)
    (tmp_path / "projects/announced.json").write_text(announced)
    announcer = ProjectAnnouncer(tmp_path, "clinic", lambda: 0.0)
    with patch.object(AlertDispatcher, "send") as send:
        announcer.poll()
        announcer.stop()
    assert send.call_count == alerts
