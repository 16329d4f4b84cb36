"""Settings, mounts, telemetry, orders: what a proplet reads of its surroundings."""

import os
from pathlib import Path

import pytest
from pydantic import ValidationError
from roost.agent.effects import Discard, SendOutputs
from roost.agent.events import ResendRequested, StartRequested, StopRequested
from roost.chassis.effects import Publish
from roost.chassis.received_message import ReceivedMessage
from roost.proplet.__main__ import build_presence
from roost.proplet.adapters.data.mounts import Mounts, find_mounts
from roost.proplet.adapters.data.rules_file import MountRulesFile
from roost.proplet.adapters.device_info import detect_resources, runtimes, sample_telemetry
from roost.proplet.adapters.last_will import LastWill, offline_presence
from roost.proplet.adapters.message_decoding import decode, own_presence_topic, subscriptions
from roost.proplet.adapters.telemetry import TelemetrySampler
from roost.proplet.core.effects import Execute, StopGuest
from roost.proplet.core.events import AllowedProgramsReported, DataMountsReported, MarkedOffline
from roost.proplet.core.terms_announcement import TermsAnnouncement
from roost.proplet.file_names import RULES_FILE_NAME
from roost.proplet.settings import PropletSettings
from roost.protocol.task.presence import Presence, PresenceStatus, Telemetry
from roost.protocol.task.proplet_requests import StartTask, StopReason, StopTask
from roost.protocol.task.request import TaskSpec
from roost.wire.refusal import RejectedError
from roost.wire.topic import matches

from tests.proplet import programs
from tests.support.memory_broker import MemoryBroker

SPEC = TaskSpec(image="blob:a/" + "0" * 64)


def put(root: Path, **files: str) -> None:
    """Write small files; ``__`` stands for a slash."""
    for name, text in files.items():
        path = root / name.replace("__", "/")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text + "\n")


def test_host_resources_and_telemetry_are_detected() -> None:
    has = detect_resources()
    assert has.cpus >= 1
    assert has.memory_mb > 100
    assert has.arch
    assert runtimes()[0] == "wasi-preview1"
    sample = sample_telemetry(1)
    assert sample.running == 1
    assert sample.memory_free_mb > 0


def test_default_slots_are_capped_at_64_on_large_machines(monkeypatch: pytest.MonkeyPatch) -> None:
    """Regression: with more than 64 CPUs, startup failed unless ROOST_SLOTS was set."""
    monkeypatch.setattr("os.sched_getaffinity", lambda _process: set(range(96)))
    assert PropletSettings(proplet_id="attic").slots == 64
    assert detect_resources().cpus == 96


def test_resources_respect_cgroup_limits(tmp_path: Path) -> None:
    """Regression: an oversized task was sent to a container and killed by the kernel."""
    put(tmp_path, proc__meminfo="MemAvailable: 8000000 kB", proc__self__cgroup="1:cpu:/x\n0::/a/b")
    whole = detect_resources()
    assert (detect_resources(tmp_path), sample_telemetry(0, tmp_path).memory_free_mb) == (
        whole,
        7812,
    )
    group = "sys__fs__cgroup__a__"
    limits = {"memory.max": 64 << 20, "memory.current": 60 << 20}
    stat = {"memory.stat": f"anon 5\ninactive_file {10 << 20}", "cpu.max": "50000 100000"}
    put(tmp_path, **{f"{group}{name}": str(text) for name, text in (limits | stat).items()})
    put(tmp_path, **{f"{group}b__memory.max": "max", f"{group}b__cpu.max": "max 100000"})
    has = detect_resources(tmp_path)
    assert (has.cpus, has.memory_mb, sample_telemetry(0, tmp_path).memory_free_mb) == (1, 64, 14)


def test_telemetry_omits_unavailable_readings(tmp_path: Path) -> None:
    assert sample_telemetry(0, tmp_path) == Telemetry(load=0.0, memory_free_mb=0)


def test_telemetry_reads_load_memory_system_battery_and_charger(tmp_path: Path) -> None:
    put(
        tmp_path,
        proc__loadavg="0.52 0.40 0.30 1/200 999",
        proc__meminfo="MemTotal: 9 kB\nMemAvailable:  2048000 kB",
        sys__class__power_supply__BAT0__type="Battery",
        sys__class__power_supply__BAT0__capacity="87",
        sys__class__power_supply__A_mouse__type="Battery",
        sys__class__power_supply__A_mouse__scope="Device",
        sys__class__power_supply__A_mouse__capacity="5",
        sys__class__power_supply__AC__type="Mains",
        sys__class__power_supply__AC__online="1",
    )
    sample = sample_telemetry(0, tmp_path)
    assert (sample.load, sample.memory_free_mb) == (0.52, 2000)
    assert (sample.battery, sample.on_power) == (87.0, True)
    put(tmp_path, sys__class__power_supply__AC__online="0")
    assert sample_telemetry(0, tmp_path).on_power is False
    put(tmp_path, sys__class__power_supply__BAT0__capacity="unknown")
    assert sample_telemetry(0, tmp_path).battery is None


@pytest.mark.parametrize(
    ("temp", "state"),
    [("40000", "nominal"), ("71000", "fair"), ("80000", "serious"), ("100000", "critical")],
)
def test_thermal_state_follows_the_zone_trip_points(tmp_path: Path, temp: str, state: str) -> None:
    zone = "sys__class__thermal__thermal_zone0__"
    put(tmp_path, **{zone + "temp": temp, zone + "trip_point_0_type": "passive",
        zone + "trip_point_0_temp": "80000", zone + "trip_point_1_type": "critical",
        zone + "trip_point_1_temp": "100000"})  # fmt: skip
    assert sample_telemetry(0, tmp_path).thermal == state


@pytest.mark.parametrize("unset", ["0", "-274000"])
def test_unset_trip_points_are_ignored(tmp_path: Path, unset: str) -> None:
    """Intel CPUs have unset trip points and would otherwise always appear too hot."""
    zone = "sys__class__thermal__thermal_zone0__"
    put(tmp_path, **{zone + "temp": "45000", zone + "trip_point_0_type": "passive",
        zone + "trip_point_0_temp": unset, zone + "trip_point_1_type": "passive",
        zone + "trip_point_1_temp": unset})  # fmt: skip
    assert sample_telemetry(0, tmp_path).thermal is None


def test_hottest_zone_determines_the_thermal_state(tmp_path: Path) -> None:
    """Zones without trip points or a temperature are ignored."""
    zones = "sys__class__thermal__thermal_zone"
    point = "trip_point_0"
    put(tmp_path, **{f"{zones}0__temp": "20000", f"{zones}0__{point}_type": "critical",
        f"{zones}0__{point}_temp": "90000", f"{zones}1__temp": "95000",
        f"{zones}2__{point}_type": "hot", f"{zones}2__{point}_temp": "80000"})  # fmt: skip
    assert sample_telemetry(0, tmp_path).thermal == "nominal"
    put(tmp_path, **{f"{zones}2__temp": "85000"})
    assert sample_telemetry(0, tmp_path).thermal == "serious"


def test_mounts_are_subdirectories_of_the_data_directory(tmp_path: Path) -> None:
    """Links to folders count; files, hidden folders and odd names do not (GUEST-012)."""
    (tmp_path / "data/train").mkdir(parents=True)
    (tmp_path / "elsewhere").mkdir()
    (tmp_path / "data/link").symlink_to(tmp_path / "elsewhere")
    (tmp_path / "data/.hidden").mkdir()
    (tmp_path / "data/odd name").mkdir()
    (tmp_path / "data/file").touch()
    assert find_mounts(tmp_path / "data") == {
        "link": tmp_path / "elsewhere", "train": tmp_path / "data/train",
    }  # fmt: skip
    assert find_mounts(None) == find_mounts(tmp_path / "none") == {}


def settings(monkeypatch: pytest.MonkeyPatch, **values: str) -> PropletSettings:
    """Return settings from an environment."""
    for name, value in {"PROPLET_ID": "p1", **values}.items():
        monkeypatch.setenv(f"ROOST_{name}", value)
    return PropletSettings()


def test_settings_come_from_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    found = settings(
        monkeypatch, LABELS="room=attic, kind=pi", FILE_IMAGES="/a:/b", STATE_DIR="/s",
        HTTP_REGISTRIES="registry:5000, other", SLOTS="3",
    )  # fmt: skip
    assert found.labels == {"room": "attic", "kind": "pi"}
    assert found.file_images == (Path("/a"), Path("/b"))
    assert found.http_registries == ("registry:5000", "other")
    assert (found.slots, found.images) == (3, Path("/s/images"))
    assert settings(monkeypatch, LABELS='{"a": "b"}').labels == {"a": "b"}
    assert settings(monkeypatch, LABELS="").labels == {}
    assert settings(monkeypatch, IMAGES_DIR="/i").images == Path("/i")
    assert PropletSettings(proplet_id="p", labels={"a": "b"}, file_images=(), slots=1).slots == 1


@pytest.mark.parametrize(
    ("name", "value"),
    [("LABELS", "attic"), ("LABELS", "{"), ("LABELS", "=x"), ("PROPLET_ID", "a/b"),
     ("SLOTS", "0"), ("TELEMETRY_S", "60")],
)  # fmt: skip
def test_invalid_settings_are_rejected(
    monkeypatch: pytest.MonkeyPatch, name: str, value: str
) -> None:
    with pytest.raises(ValidationError):
        settings(monkeypatch, **{name: value})


def test_every_setting_is_described() -> None:
    """The README table is generated from the descriptions."""
    assert all(each.description for each in PropletSettings.model_fields.values())


def test_last_will_is_the_full_presence_with_offline_status(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """TASK-023."""
    online = build_presence(settings(monkeypatch, LABELS="a=b"), "boot")
    will = offline_presence(online)
    assert will.retain
    assert will.topic == "proplets/p1/presence"
    offline = Presence.decode(will.payload)
    assert offline.status is PresenceStatus.OFFLINE
    assert offline.model_copy(update={"status": PresenceStatus.ONLINE}) == online


def test_last_will_tracks_current_programs_and_mounts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Regression: the capabilities of an offline device were unknown (TASK-023)."""
    online = build_presence(settings(monkeypatch), "boot")
    left, posted = list[Publish](), list[object]()
    will = LastWill(online, left.append, posted.append)
    found = (
        AllowedProgramsReported(1.0, ("backup",), ("program",)),
        DataMountsReported(2.0, ("data",)),
    )
    for event in (*found, found[0]):
        will.post(event)
    assert posted == [*found, found[0]]
    assert len(left) == 2
    offline = Presence.decode(left[-1].payload)
    assert (offline.status, offline.programs) == (PresenceStatus.OFFLINE, ("backup",))
    assert (offline.mounts, offline.runtimes[-1]) == (("data",), "program")


def test_start_stop_and_resend_requests_are_decoded() -> None:
    start = StartTask(attempt=2, remaining_s=5.0, task=SPEC).encode()
    stop = StopTask(attempt=1, reason=StopReason.STALE).encode()
    place = "proplets/p1/tasks/t:1/"
    assert decode(ReceivedMessage(place + "start", start), 1.0) == StartRequested(
        1.0, "t:1", 2, 5.0, SPEC
    )
    told = decode(ReceivedMessage(place + "stop", stop), 1.0)
    assert told == StopRequested(1.0, "t:1", 1, StopReason.STALE)
    assert decode(ReceivedMessage(place + "resend"), 1.0) == ResendRequested(1.0, "t:1")


def test_own_presence_yields_an_event_only_if_live_and_offline(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """TASK-028."""
    topic = own_presence_topic("p1")
    online = build_presence(settings(monkeypatch), "boot")
    away = offline_presence(online).payload
    assert decode(ReceivedMessage(topic, away), 1.0) == MarkedOffline(1.0)
    for other in (
        ReceivedMessage(topic, online.encode()),
        ReceivedMessage(topic),
        ReceivedMessage(topic, away, retain=True),
    ):
        assert decode(other, 1.0) is None
    with pytest.raises(RejectedError):
        decode(ReceivedMessage(topic, b"{"), 1.0)


@pytest.mark.parametrize(
    ("received", "reason"),
    [
        (ReceivedMessage("proplets/p1/tasks/t/start", b"{"), "malformed"),
        (ReceivedMessage("proplets/p1/tasks/t/resend", retain=True), "retained_order"),
        (ReceivedMessage("proplets/p1/tasks/.t/resend"), "bad_topic"),
    ],
)
def test_invalid_requests_are_rejected_with_a_named_reason(
    received: ReceivedMessage, reason: str
) -> None:
    """WIRE-007."""
    with pytest.raises(RejectedError) as refused:
        decode(received, 1.0)
    assert refused.value.refusal.name == reason


def test_subscriptions_match_only_this_proplets_requests() -> None:
    filters = subscriptions("p1")
    assert len(filters) == 4
    for order in ("start", "stop", "resend"):
        assert any(matches(each, f"proplets/p1/tasks/t:1/{order}") for each in filters)
        assert not any(matches(each, f"proplets/p2/tasks/t:1/{order}") for each in filters)


def test_task_effects_share_a_lane_except_for_stops() -> None:
    """A stop must not wait for the run, but a discard must."""
    lanes = {
        each.lane
        for each in (Execute("t", 1, SPEC, 0), SendOutputs("t", 1, SPEC, 0), Discard("t", 2))
    }
    assert lanes == {"task:t"}
    assert StopGuest("t", 1).lane not in lanes


class Sampled:
    """A sampler over a broker in memory and a data folder."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.broker = MemoryBroker()
        self.posted: list[object] = []
        self.trouble: str | None = None
        self.is_disk_full = False
        self.session = self.broker.session()
        self.sampler = TelemetrySampler(
            self.session, "p1", 3600.0, lambda: 2,
            Mounts(folder, MountRulesFile(folder / RULES_FILE_NAME)),
            programs.runtime(folder).files,
            lambda: self.trouble, lambda: 7.0, self.posted.append,
            is_disk_full=lambda: self.is_disk_full,
        )  # fmt: skip

    def sample(self) -> Telemetry:
        """Return the next sample that is published."""
        self.sampler.sample()
        sample = self.broker.published[-1]
        assert (sample.topic, sample.retain) == ("proplets/p1/telemetry", True)
        assert sample.expiry_s == 12 * 3600.0, "twelve periods (TASK-024)"
        return Telemetry.decode(sample.payload)


@pytest.fixture
def sampled(tmp_path: Path) -> Sampled:
    """Return a sampler."""
    return Sampled(tmp_path)


def test_a_changed_rule_is_announced_before_the_next_telemetry(sampled):
    """Otherwise a request would be rejected although the owner has just allowed it."""
    sampled.sampler.poll_mounts()
    sampled.posted.clear()
    sampled.sampler.poll_rules()
    assert sampled.posted == []
    (sampled.folder / RULES_FILE_NAME).write_text(
        '[[allow]]\nmount = "m"\nimages = ["*"]\ntopics = []\n'
    )
    sampled.sampler.poll_rules()
    assert [event.terms.readers for event in sampled.posted] == [{"m": {"*": 0}}]


def test_a_new_mount_is_announced_before_the_next_telemetry(sampled):
    """Otherwise an experiment would leave out a device whose data was just imported."""
    (sampled.folder / ".staged").mkdir()
    os.utime(sampled.folder, (0, 0))
    sampled.sampler.poll_mounts()
    (sampled.folder / ".staged").rename(sampled.folder / "photos")
    os.utime(sampled.folder, (0, 0))  # The file system's clock need not tick.
    sampled.sampler.poll_rules()
    assert "photos" in sampled.posted[-1].mounts


def test_an_unchanged_data_directory_is_not_listed_between_samples(sampled, monkeypatch):
    """Listing follows every mount's link, which may lead to a network share."""
    sampled.sampler.poll_mounts()
    monkeypatch.setattr(Mounts, "find", lambda _: pytest.fail("listed the mounts"))
    sampled.sampler.poll_rules()


def test_sampler_reports_mount_changes_and_sends_telemetry_only_if_connected(
    sampled: Sampled, monkeypatch: pytest.MonkeyPatch
) -> None:
    """TASK-024."""
    sampler = sampled.sampler
    sampler.start()
    assert sampled.posted == [DataMountsReported(7.0, ())]
    sampler.poll_mounts()
    (sampled.folder / "attic").mkdir()
    sampler.poll_mounts()
    [found] = sampled.posted[1:]
    assert found.mounts == found.terms.default_terms == ("attic",)
    said: list[object] = []
    with monkeypatch.context() as patched:
        patched.setattr(sampled.session, "publish", said.append)
        sampler.sample()
    assert said == [], "nothing piles up without a broker"
    sampled.session.start()
    assert sampled.sample().running == 2
    sampler.stop()


def test_sampler_reports_guarded_mounts_and_readers_but_no_topics(sampled: Sampled) -> None:
    """GUEST-050."""
    (sampled.folder / "attic").mkdir()
    entry = '[[allow]]\nmount = "attic"\nimages = []\ntopics = ["secret/place"]\n'
    (sampled.folder / RULES_FILE_NAME).write_text(entry)
    sampled.sampler.poll_mounts()
    terms = TermsAnnouncement(("attic",), readers={"attic": {}}, purposes={"attic": {}})
    assert sampled.posted == [DataMountsReported(7.0, ("attic",), terms)]


def test_sampler_reports_mounts_restricted_to_secure_sums(sampled: Sampled) -> None:
    """SUM-035."""
    entry = "[[allow]]\nmount = 'attic'\nimages = ['program:x']\ntopics = []\nsum_of = 5"
    (sampled.folder / RULES_FILE_NAME).write_text(entry)
    sampled.sampler.poll_mounts()
    readers = {"attic": {"program:x": 5}}
    terms = TermsAnnouncement(("attic",), {"attic": 5}, readers, purposes={"attic": {}})
    assert sampled.posted == [DataMountsReported(7.0, (), terms)]


def test_telemetry_reports_faults_until_resolved(sampled: Sampled) -> None:
    """GUEST-049."""
    sampled.session.start()
    assert sampled.sample().trouble is None
    sampled.trouble = "cannot write to /state: make room there" + "x" * 5000
    assert str(sampled.sample().trouble).startswith("cannot write to /state")
    sampled.trouble = None
    (sampled.folder / RULES_FILE_NAME).write_text("\nnonsense")
    assert f"{RULES_FILE_NAME}:2: not TOML" in str(sampled.sample().trouble)
    (sampled.folder / RULES_FILE_NAME).unlink()
    assert sampled.sample().trouble is None


def test_telemetry_has_a_code_for_a_full_disk(sampled: Sampled) -> None:
    """Other faults have none (TASK-231)."""
    sampled.session.start()
    sampled.trouble = "cannot write"
    assert sampled.sample().trouble_code is None
    sampled.is_disk_full = True
    assert sampled.sample().trouble_code == "disk_full"
