"""The recorded activity and alert channels of a device still load."""

from pathlib import Path

import pytest
from roost.proplet.adapters.activity import read_activity
from roost.proplet.adapters.owner_alerts import load_alert_settings

RECORDINGS = sorted(Path(__file__).with_name("owner_status").iterdir())


@pytest.mark.parametrize("state", RECORDINGS, ids=lambda path: path.name)
def test_recorded_activity_and_channels_load(state):
    activity, alerts = read_activity(state), load_alert_settings(state, "clinic", {})
    assert activity.running[0].local_topics == ("$local/air",)
    assert activity.last_used["cohort"].requested_by == "ada"
    assert activity.faults[0].code == "service_flagging"
    assert (alerts.alert_command.split()[0], len(alerts.alert_urls)) == ("mail", 2)
