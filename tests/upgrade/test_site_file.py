"""A recorded `roost.toml` keeps its meaning."""

from pathlib import Path

from roost.site.lockout import phones_use_https
from roost.site.site_file import read_options
from roost.site.state_dir import StateDir

RECORDED = Path(__file__).with_name("site_file") / "1" / "roost.toml"


def test_the_recorded_options_are_read() -> None:
    assert read_options(RECORDED) == {
        "listen": "0.0.0.0:8883",
        "hosts": ["roost.example"],
        "broker": None,
        "public_url": "https://roost.example",
        "public_listen": "https://0.0.0.0:8443",
        "public_cert": "/etc/c.pem",
        "public_key": "/etc/k.pem",
        "phones": True,
        "backups": "/backup",
        "alert_command": 'mail -s "$ROOST_ALERT" me',
        "alert_url": "https://hook.example/t",
        "alert_after": 30.0,
        "alert_info": False,
    }


def test_the_values_that_were_added_in_0_6_are_read() -> None:
    assert read_options(RECORDED.parents[1] / "2" / "roost.toml") == {
        "listen": None,
        "dashboard_port": 9080,
        "alert_url": ["https://hook.example/a,b", "slack://T0/B0/token"],
        "alert_site": "north",
    }


def test_a_recorded_start_keeps_phones_from_falling_back_to_http() -> None:
    assert phones_use_https(StateDir.at(Path(__file__).with_name("instance")))
