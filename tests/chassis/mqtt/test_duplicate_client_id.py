"""Of two processes with one client id, the one that came later ends."""

from roost.chassis.mqtt.broker_faults import DuplicateClientDetector
from roost.site.device.device_connection import connect_as_device
from roost.site.device.local_proplets import require_enrolled_device


def lives(watch: DuplicateClientDetector, *seconds: float, taken_over: bool = False) -> list[bool]:
    """Let connections last so long, and return after which of them the process has to end."""
    thought = []
    for each in seconds:
        watch.on_connected(100.0)
        thought.append(watch.on_disconnected(100.0 + each, taken_over=taken_over))
    return thought


def test_eight_consecutive_short_connections_indicate_a_duplicate() -> None:
    """Mosquitto 2.0.11 sends no reason code to the displaced client."""
    assert lives(DuplicateClientDetector(), *[0.5] * 9) == [False] * 7 + [True] * 2


def test_lasting_connection_resets_duplicate_detection() -> None:
    """A broker restart also closes connections, but not each one immediately."""
    watch = DuplicateClientDetector()
    assert lives(watch, *[0.5] * 7, 1.0) == [False] * 8
    assert lives(watch, *[0.5] * 8) == [False] * 7 + [True]


def test_only_the_newer_process_yields_on_takeover() -> None:
    """WIRE-018."""
    assert lives(DuplicateClientDetector(), 0.5, taken_over=True) == [True]
    assert lives(DuplicateClientDetector(), 9.0, taken_over=True) == [True]
    earlier = DuplicateClientDetector()
    assert lives(earlier, 10.0, 3.0, 0.5, 5.0, taken_over=True) == [False] * 4


def test_established_process_yields_after_repeated_takeovers() -> None:
    """Two long-running processes can collide after one of them was offline."""
    settled = DuplicateClientDetector()
    assert lives(settled, 60.0, *[0.5] * 8, taken_over=True) == [False] * 8 + [True]


def test_new_leader_reclaims_its_client_id() -> None:
    """STORE-016."""
    leader = DuplicateClientDetector(holds_lease=True)
    assert lives(leader, *[0.5] * 8, taken_over=True) == [False] * 7 + [True]


def test_a_command_with_the_devices_login_does_not_make_its_proplet_exit(broker, tmp_path) -> None:
    """Each of the proplet's connections lasts until the command reconnects."""
    (tmp_path / "proplet.env").write_text(f"ROOST_BROKER={broker.url}")
    with connect_as_device(require_enrolled_device(tmp_path)) as command:
        delay_s = command.session.reconnect_delay_s()
    assert not any(lives(DuplicateClientDetector(), *[delay_s] * 20))
