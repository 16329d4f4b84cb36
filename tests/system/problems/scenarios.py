"""A way to cause each problem and to end it, and the situations that must cause none.

A scenario is a generator. It causes its fault and lets time pass until the alert is due, yields,
and then ends the fault.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace

from roost.coordinator.core.events import AggregationSucceeded
from roost.protocol.phone.messages import BridgeCard, BridgeStatus, PhonesState
from roost.protocol.phone.topics import CARD, PHONES
from roost.protocol.round.fit_progress import FitStatus
from roost.protocol.task.state import TaskStatus

from tests.coordinator.core import test_table_checks as tables
from tests.coordinator.core.test_failed_experiments import REQUEST
from tests.coordinator.core.test_model_ownership import adopt, world_without_state
from tests.coordinator.core.test_outcome_warnings import BAD_METRICS, GOOD_METRICS
from tests.coordinator.core.test_outcome_warnings import run as run_round
from tests.coordinator.core.test_promotion import _Site as PromotingFleet
from tests.coordinator.core.test_resume import play, resume, stop, time_out
from tests.coordinator.core.test_round_problems import SlowAggregator, fail_round
from tests.coordinator.core.test_scheduled_rounds import run_night
from tests.coordinator.core.test_unscored_candidates import run_without_samples, start_promoting
from tests.coordinator.world import sha
from tests.manager.core.test_problems import crash, end_run
from tests.manager.core.test_schedules import SCHEDULE_TOPIC
from tests.manager.core.test_service_membership import announce, declare, report, settle
from tests.manager.core.test_setup_problems import run_task
from tests.manager.world import IMAGE
from tests.support.certificates import write_certificate

from .simulated_site import BROKEN, Site

DAY = 86_400
STREAM = {"topics": ["in"], "to": "out"}


@dataclass(frozen=True)
class Scenario:
    """A row of the table.

    Attributes:
        code: The code of the one problem that opens, or None if none may open.
        subject: A text that both of its alerts contain.
        steps: The generator function.
        silent: The server that does not respond while the problem is open, or None.
    """

    code: str | None
    subject: str
    steps: Callable[[Site], Iterator[None]]
    silent: str | None = None


SCENARIOS: dict[str, Scenario] = {}


def scenario(code, subject="", silent=None):
    """Return a decorator that adds a row to the table."""

    def add(steps):
        SCENARIOS[steps.__name__] = Scenario(code, subject, steps, silent)

    return add


# Devices


@scenario("device_offline", "b ")
def offline_device(site):
    site.manager.online = "a"
    announce(site.manager, "b", status="offline", mounts=["train"])
    site.manager.run(130)
    yield
    site.manager.add("b", mounts=["train"])
    site.manager.run(70)


def _while_reporting(site, seconds=130, **reports):
    site.manager.reports = reports
    site.manager.run(seconds)
    yield
    site.manager.reports = {}
    site.manager.run(70)


@scenario("device_fault", "b ")
def device_with_a_full_disk(site):
    yield from _while_reporting(site, b={"trouble": "cannot write to /var/lib/roost"})


@scenario("device_duplicate", "b ")
def cloned_device(site):
    for turn in range(4):
        announce(site.manager, "b", boot_id=f"b{turn % 2}", mounts=["train"])
    site.manager.run(60)
    yield
    site.manager.run(1200)


@scenario("device_incompatible", "b ")
def device_two_releases_behind(site):
    announce(site.manager, "b", release="0.5.0", mounts=["train"])
    site.manager.run(130)
    yield
    announce(site.manager, "b", mounts=["train"])
    site.manager.run(70)


@scenario("dataset_missing", " a ")
def lost_dataset(site):
    announce(site.manager, "a", mounts=[])
    site.manager.run(130)
    yield
    announce(site.manager, "a", mounts=["train"])
    site.manager.run(10)


@scenario("clock_skew", " a ")
def wrong_clock(site):
    world = site.manager
    world.reports = {"a": lambda: {"clock": world.at + world.shift + 3600}}
    world.run(200)
    yield
    world.reports = {"a": lambda: {"clock": world.at + world.shift}}
    world.run(20)


@scenario("local_broker_down", "local broker b")
def lost_local_broker(site):
    yield from _while_reporting(site, b={"input_faults": [{"code": "local_broker_down"}]})


def _add_collection_fault(code):
    fault = {"code": code, "dataset": "pump", "inputs": ["flow"]}
    SCENARIOS[code] = Scenario(
        code, "pump on b", lambda site: _while_reporting(site, b={"input_faults": [fault]})
    )


for _code in (
    "input_missing",
    "labels_unmatched",
    "declaration_refused",
    "collection_stalled",
    "labels_missing",
    "clocks_disagree",
    "sensors_ambiguous",
    "inputs_unchosen",
    "free_text_input",
):
    _add_collection_fault(_code)


# Services, tasks and schedules


def _start_service(world, **fields):
    declare(world, **fields)
    settle(world, "ab", 20)


@scenario("service_crashing", "service s")
def crashing_service(site):
    _start_service(site.manager)
    for restarts in range(1, 5):
        crash(site.manager, restarts)
        site.manager.run(30)
    yield
    site.manager.run(120)


@scenario("service_not_started", "service s")
def service_that_never_starts(site):
    declare(site.manager)
    site.manager.run(320)
    yield
    settle(site.manager, "ab", 20)


def _while_answering(world, counter, seconds):
    _start_service(world, stream=STREAM)
    report(world, "a", progress={"read": 20, "printed": 20, counter: 20}, service={})
    world.run(seconds)
    yield
    report(world, "a", progress={"read": 60, "printed": 60, counter: 20}, service={})
    world.run(10)


@scenario("service_errors", "service s")
def service_that_answers_with_errors(site):
    yield from _while_answering(site.manager, "error_lines", 70)


@scenario("service_input_missing", "service s")
def service_without_an_input(site):
    yield from _while_answering(site.manager, "incomplete_lines", 610)


@scenario("service_flagging", "service s")
def service_that_flags_most_readings(site):
    yield from _while_answering(site.manager, "flagged_lines", 70)


@scenario("service_out_of_range", "service s")
def service_with_readings_out_of_range(site):
    yield from _while_answering(site.manager, "warning_lines", 70)


@scenario("update_failed", "service s")
def rolled_back_update(site):
    _start_service(site.manager)
    declare(site.manager, "2")
    report(site.manager, "a", service={"restarts": 1})
    settle(site.manager, "ab", 80)
    yield
    declare(site.manager, "3")
    settle(site.manager, "ab", 80)


@scenario("task_waiting", "task t")
def task_for_an_unknown_device(site):
    site.manager.launch("t", proplet="typo", deadline_s=3600)
    site.manager.run(70)
    yield
    site.manager.receive("tasks/t/cancel")
    site.manager.run(10)


@scenario("tasks_failing", " on a")
def program_that_keeps_failing(site):
    for name in ("t1", "t2", "t3"):
        run_task(site.manager, name)
    site.manager.run(70)
    yield
    run_task(site.manager, "t4", "succeeded")


def _until_removed(world):
    world.run(80)
    yield
    world.receive(f"{SCHEDULE_TOPIC}/remove")
    world.run(10)


@scenario("schedule_failing", "schedule job")
def failed_scheduled_run(site):
    site.manager.schedule(cron="2 1 * * *", zone="UTC", task={"image": IMAGE, "proplet": "a"})
    site.manager.run(60)
    end_run(site.manager, "failed", reason="exit_code")
    yield from _until_removed(site.manager)


@scenario("schedule_invalid", "schedule job")
def schedule_without_a_date(site):
    site.manager.set_clock("1970-01-20T00:00+00:00")
    site.manager.schedule(task={"image": IMAGE})
    site.manager.run(80)
    yield
    site.manager.set_clock("2026-01-10T01:10+00:00")
    site.manager.run(130)


@scenario("schedule_skipping", "schedule job")
def scheduled_run_that_hangs(site):
    world = site.manager
    world.schedule(cron="* * * * *", task={"image": IMAGE, "proplet": "a", "deadline_s": DAY})
    world.run(60)
    end_run(world, "running")
    world.run(480)
    yield
    end_run(world, "succeeded")
    world.run(10)


@scenario("schedule_unmatched", "schedule job")
def schedule_for_an_unknown_device(site):
    site.manager.schedule(cron="0 3 * * *", task={"image": IMAGE, "proplet": "typo"})
    yield from _until_removed(site.manager)


# Servers


@scenario("server_down", "server model-server", silent="model-server")
def frozen_model_server_with_a_stuck_round(site):
    site.servers["model-server"].freeze()
    site.pass_time(72)
    fleet = site.coordinator
    fleet.server_away = True
    run_round(fleet, "r", GOOD_METRICS)
    fleet.advance_time(240)
    yield
    site.servers["model-server"].thaw()
    site.pass_time(6)
    fleet.server_away = False
    fleet.advance_time(120)


@scenario("server_down", "server manager", silent="manager")
def frozen_manager(site):
    site.servers["manager"].freeze()
    site.pass_time(72)
    yield
    site.servers["manager"].thaw()


@scenario(None)
def restarted_server(site):
    site.servers["coordinator"].freeze()
    site.pass_time(54)
    site.servers["coordinator"].thaw()
    yield


def _crash_repeatedly(site, name, times):
    """Let a server run for 6 s of every 36 s."""
    for _ in range(times):
        site.servers[name].freeze()
        site.pass_time(30)
        site.servers[name].restart()
        site.pass_time(6)


def _crash_loop(site, name, watcher):
    """The watcher's restart in the middle of the loop neither clears nor repeats the problem."""
    _crash_repeatedly(site, name, 6)
    site.servers[watcher].restart()
    _crash_repeatedly(site, name, 1)
    yield
    site.pass_time(60)


@scenario("server_down", "server model-server")
def crash_looping_model_server(site):
    yield from _crash_loop(site, "model-server", "manager")


@scenario("server_down", "server manager")
def crash_looping_manager(site):
    yield from _crash_loop(site, "manager", "coordinator")


@scenario("server_down", "server coordinator")
def crash_looping_coordinator(site):
    yield from _crash_loop(site, "coordinator", "manager")


@scenario(None)
def server_that_an_operator_kills_and_restarts(site):
    _crash_repeatedly(site, "model-server", 3)
    for _ in range(6):
        site.servers["model-server"].restart(is_requested=True)
        site.pass_time(12)
    yield


@scenario("disk_full", "server disk")
def full_disk_that_the_servers_share(site):
    for name in ("coordinator", "model-server"):
        site.servers[name].write_error = f"cannot write to {name}"
    site.pass_time(72)
    yield
    for server in site.servers.values():
        server.write_error = None


@scenario("certificate_expiring", "server.pem")
def expiring_certificate(site):
    write_certificate(site.certificate, 5)
    site.pass_time(72)
    yield
    write_certificate(site.certificate, 300)


@scenario("backup_missing", "server backup")
def missing_backup(site):
    site.backup.unlink()
    site.pass_time(6)
    site.at += 1800
    yield
    site.backup.touch()


@scenario("bridge_down", "phone bridge")
def offline_bridge(site):
    def set_bridge(status):
        phone = {"device": "ann", "presence": "asleep", "readiness": "paused", "why": "battery"}
        phones = PhonesState.model_validate({"phones": [phone]}, strict=False)
        for topic, message in ((PHONES, phones), (CARD, BridgeCard(status=status, boot_id="b"))):
            site.anyone.publish(topic.template, message, retain=True, expiry_s=None)

    set_bridge(BridgeStatus.OFFLINE)
    site.pass_time(72)
    yield
    set_bridge(BridgeStatus.ONLINE)


@scenario("alerts_undelivered", "channel")
def refused_alert_of_the_coordinator(site):
    site.send_alert("coordinator")
    site.pass_time(78)
    yield
    del site.chats.refusals[BROKEN]
    site.pass_time(12)


# Experiments, rounds and models


def _start_experiment(site, **fields):
    site.coordinator.start_experiment(**REQUEST | fields)
    return site.coordinator


@scenario("experiment_failed", "experiment e")
def failed_experiment_that_is_dismissed(site):
    fleet = time_out(_start_experiment(site))
    fleet.advance_time(5)
    yield
    stop(fleet, now=False)
    fleet.advance_time(5)


@scenario("experiment_failed", "experiment e")
def failed_experiment_that_is_resumed_and_completed(site):
    fleet = time_out(play(_start_experiment(site)))
    fleet.advance_time(5)
    yield
    resume(fleet)
    play(fleet, 2).advance_time(5)
    assert fleet.experiment("e").state == "completed"


@scenario(None)
def experiment_that_is_stopped_now_then_resumed_and_completed(site):
    fleet = play(_start_experiment(site))
    stop(fleet, now=True)
    fleet.advance_time(700)
    assert fleet.outcome("e:0002").reason == "cancelled"
    yield
    resume(fleet)
    play(fleet, 2).advance_time(700)
    assert fleet.experiment("e").state == "completed"


@scenario("rounds_failing", "experiment e")
def failed_night(site):
    fleet = site.coordinator
    fleet.set_clock("2026-01-10T01:00+01:00")
    fleet.start_experiment(cron="0 2 * * *", zone="Europe/Berlin", rounds=9)
    run_night(fleet, 10, "crashes")
    yield
    run_night(fleet, 11, "trains")


@scenario("experiment_waiting", "experiment e")
def experiment_without_enough_devices(site):
    fleet = site.coordinator
    fleet.start_experiment(at_least=3)
    fleet.now += DAY
    fleet.advance_time(5)
    yield
    fleet.bring_online("c")
    fleet.advance_time(30)


@scenario("participants_failing", "experiment e")
def device_that_fails_in_every_round(site):
    fleet = _start_experiment(site, k_of_n=1, rounds=9, timeout_s=3600.0)
    for round_id in ("e:0001", "e:0002"):
        fleet.task("b", TaskStatus.FAILED, round_id, reason="exit_code")
        fleet.train(round_id, "a")
    fleet.advance_time(70)
    yield
    fleet.train("e:0003", "b")
    fleet.advance_time(5)


@scenario("candidates_unscored", "experiment e")
def scheduled_runs_without_evaluation_samples(site):
    fleet = start_promoting(site.use_coordinator(PromotingFleet()))
    for _ in range(2):
        run_without_samples(fleet)
        fleet.advance_time(5)
    yield
    assert fleet.night() == "promoted"
    fleet.advance_time(5)


@scenario("class_unknown", "experiment e")
def private_fit_that_skips_a_class(site):
    fleet = tables.start(site.use_coordinator(tables._Tables()))
    fleet.read({"min_sum_devices": {"room": 3}})
    fleet.states.put(("experiment", "e"), replace(fleet.stored, fit=FitStatus(skipped_rows=5)))
    fleet.advance_time(70)
    yield
    stop(fleet)
    fleet.advance_time(5)


@scenario("model_unadopted", "model global_model")
def model_without_a_history(site):
    fleet = site.use_coordinator(world_without_state())
    fleet.connect()
    fleet.index()
    fleet.advance_time(70)
    yield
    adopt(fleet)
    fleet.advance_time(5)


@scenario("publishing_stuck", "round r")
def round_that_a_running_model_server_does_not_publish(site):
    fleet = site.coordinator
    fleet.server_away = True
    run_round(fleet, "r", GOOD_METRICS)
    fleet.advance_time(70)
    yield
    fleet.server_away = False
    fleet.advance_time(120)


@scenario("aggregation_slow", "round r")
def slow_aggregation(site):
    fleet = site.use_coordinator(SlowAggregator()).connect_and_sync("a", "b")
    run_round(fleet, "r", GOOD_METRICS)
    fleet.advance_time(1810)
    yield
    fleet.handle(AggregationSucceeded(fleet.now, "r", sha("average")))
    fleet.advance_time(5)


@scenario("training_failing", "model global_model")
def failed_rounds_outside_an_experiment(site):
    fleet = site.coordinator
    for round_id in ("r1", "r2"):
        fail_round(fleet, round_id)
    yield
    run_round(fleet, "r3", GOOD_METRICS)
    fleet.advance_time(5)


@scenario("model_degraded", "model global_model")
def much_worse_model(site):
    fleet = site.coordinator
    run_round(fleet, "r1", GOOD_METRICS)
    run_round(fleet, "r2", BAD_METRICS)
    fleet.advance_time(70)
    yield
    run_round(fleet, "r3", GOOD_METRICS)
    fleet.advance_time(5)
