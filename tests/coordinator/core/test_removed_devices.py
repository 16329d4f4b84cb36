"""Rounds and experiments that lose a device permanently, and resuming them with other devices."""

from dataclasses import replace
from itertools import combinations, combinations_with_replacement

import pytest
from roost.chassis.pending_changes import TypedChanges
from roost.coordinator.core.events import FleetPageRead, PropletPresenceCleared, SecureSumFinished
from roost.coordinator.core.experiment.conclusion import fail_before_differencing
from roost.coordinator.core.experiment.differencing import find_exposure
from roost.coordinator.core.planning import removed_devices
from roost.coordinator.core.problems import find_faults
from roost.protocol.task.presence import CLEANUP_PROPERTY
from roost.protocol.task.secure_sum.sums import ABANDON_SUM
from roost.protocol.task.state import TaskStatus

from tests.coordinator.adapter_harness import AdapterHarness, decode_payload
from tests.coordinator.fit_fleet import RUNTIMES, FitFleet
from tests.coordinator.fleet import Fleet

from .test_privacy_accounting import rounds
from .test_resume import SCORE, cancellations, notices, play, private, resume, started, stop

FIELD_BY_FLAG = {
    "--on": "participants",
    "-k": "k_of_n",
    "--at-least": "at_least",
    "--on-timeout": "on_timeout",
}


def remove(fleet, *names):
    for name in names:
        fleet.take_offline(name)
        fleet.handle(PropletPresenceCleared(fleet.now, name))
    return fleet


def resume_on(fleet, devices, **options):
    return resume(fleet, v=2, participants=tuple(devices), **options)


def deliver_masked(fleet, devices, round_id="e:0001"):
    for device in devices:
        fleet.task(device, TaskStatus.SUCCEEDED, round_id)
    return fleet


def test_experiment_that_needs_a_removed_device_fails_at_once_with_the_command_to_continue():
    """The failure names the device and the resume command without it (EXP-087, ROUND-038)."""
    fleet = remove(play(started("abc"), evaluation=SCORE), "c")
    state = fleet.experiment("e")
    advice = "it needs the removed device c; continue with `roost experiment resume e --on a,b`"
    assert (state.state, state.message, state.measuring) == ("failed", advice, False)
    assert state.removed_devices == ("c",)
    (fault,) = find_faults(TypedChanges(fleet.states), fleet.now)
    assert (fault.cause, "resume" in fault.fix) == (advice, False)
    assert "c: proplet_removed" in fleet.outcome("e:0002").message


def test_resume_without_the_removed_device_keeps_the_record():
    """The experiment continues its versions and round count with a smaller quorum (EXP-086)."""
    fleet = remove(play(started("abc")), "c")
    assert resume_on(fleet, "ab") is None
    assert "a round now needs 2 updates from a, b" in notices(fleet)
    assert fleet.starts["e:0003"].model_uri == fleet.versions[1].topic
    state = play(fleet, 2).experiment("e")
    assert (state.state, state.rounds_completed, state.removed_devices) == ("completed", 3, None)
    assert (state.order["participants"], state.order["k_of_n"]) == (["a", "b"], 2)


def test_resume_with_fewer_devices_keeps_the_privacy_spend():
    """The last version's spend includes the round that the removal failed (EXP-086)."""
    fleet = remove(play(private(total=50.0, devices="abc")), "c")
    resume_on(fleet, "ab")
    assert play(fleet, 2).versions[-1].privacy == rounds(4)


def test_resume_that_still_needs_a_removed_device_is_refused_after_a_restart():
    """The removal is stored, and a lower quorum makes the resume acceptable (EXP-087)."""
    fleet = started("abc")
    stop(fleet)
    remove(fleet, "c").restart()
    fleet.connect_and_sync("a", "b")
    assert "continue with `roost experiment resume e --on a,b`" in resume(fleet)
    assert resume(fleet, v=2, k_of_n=2) is None
    assert fleet.invited_names("e:0002") == "ab"


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        ({"participants": ("a", "typo")}, "unknown devices: typo"),
        ({"reserve": ("typo",)}, "unknown devices: typo"),
        ({"participants": ("a",), "k_of_n": 2}, "k_of_n is 2, but only 1 are invited"),
    ],
)
def test_invalid_selection_is_refused_and_changes_nothing(fields, problem):
    """A resume with unknown devices or too high a quorum keeps the old participants (EXP-086)."""
    fleet = started()
    stop(fleet)
    assert problem in resume(fleet, v=2, **fields)
    assert fleet.experiment("e").order["participants"] == ["a", "b"]


def test_device_that_is_enrolled_again_takes_part_again():
    """A removed device that comes online again no longer blocks a resume (ROUND-038)."""
    fleet = remove(started("abc"), "c", "c")
    fleet.bring_online("c")
    assert resume(fleet) is None
    assert play(fleet, 3).experiment("e").state == "completed"


@pytest.mark.parametrize(
    "fields",
    [
        {"k_of_n": 2},
        {"k_of_n": 2, "choose": "fair"},
        {"k_of_n": 3, "on_timeout": "aggregate"},
        {"k_of_n": 3, "at_least": 2},
    ],
    ids=str,
)
def test_later_rounds_do_not_invite_a_removed_device(fields):
    """If the quorum allows it, the experiment completes on the remaining devices (EXP-087)."""
    fleet = remove(started("abc", **fields), "c")
    fleet.train("e:0001", "a", "b")
    fleet.advance_time(2)
    assert sorted(fleet.invited_names("e:0002")) == ["a", "b"]
    assert play(fleet, 2).experiment("e").state == "completed"


def test_samples_skip_a_removed_device():
    """Client sampling never draws a device that was removed between its turns (EXP-087)."""
    fleet = started("abc", participants_per_round=2, k_of_n=2, rounds=6)
    (spare,) = set("abc") - set(fleet.invited_names("e:0001"))
    play(remove(fleet, spare), 6)
    assert not any(spare in start.participants for start in fleet.starts.values())


def test_device_that_is_removed_after_its_update_fails_only_the_next_round():
    """The update still counts, so the current round completes before the failure (EXP-087)."""
    fleet = started()
    fleet.train("e:0001", "b")
    remove(fleet, "b").train("e:0001", "a")
    state = fleet.experiment("e")
    assert (state.state, state.rounds_completed, state.removed_devices) == ("failed", 1, ("b",))


def test_scheduled_experiment_fails_without_waiting_for_its_next_time():
    """A removal fails the experiment at once, and a resume lowers `at_least` (EXP-087)."""
    fleet = started(at_least=2, cron="0 2 * * *")
    remove(fleet, "b").advance_time(0.1)
    assert fleet.experiment("e").removed_devices == ("b",)
    assert resume_on(fleet, "a") is None
    assert fleet.experiment("e").order["at_least"] == 1


def test_round_continues_without_a_participant_that_was_removed_before_it_started():
    """The device fails as `proplet_removed`, and its task is cancelled (ROUND-038)."""
    fleet = remove(Fleet().connect_and_sync("a", "b"), "b")
    fleet.start_round("r", "ab", 1)
    fleet.task("b", TaskStatus.QUEUED, "r")
    assert fleet.state("r").failed["b"].startswith("proplet_removed")
    assert cancellations(fleet) == {"r:b": "the device was removed"}


def test_round_that_needs_a_removed_participant_does_not_open():
    """The round fails before it loads its base, and names the removed device (ROUND-038)."""
    fleet = remove(Fleet().connect_and_sync("a", "b"), "b")
    fleet.start_round("r", "ab", 2)
    assert fleet.outcome("r").message == (
        "removed proplets: b. Enroll them again, or start with other devices."
    )
    assert fleet.round("r").base is None


def test_device_that_a_fleet_page_omits_is_not_removed():
    """The manager omits a device whose presence the broker has lost (ROUND-038)."""
    fleet = started()
    fleet.handle(
        FleetPageRead(fleet.now, (PropletPresenceCleared(fleet.now, "b"),), is_listing=False)
    )
    assert play(fleet, 3).experiment("e").state == "completed"


def test_cleaning_the_broker_removes_no_device(tmp_path):
    """A presence that a cleanup deletes does not interrupt the experiment (UPKEEP-014)."""
    fleet = started()
    harness, marks = AdapterHarness(tmp_path), (CLEANUP_PROPERTY,)
    deletion = decode_payload(harness, "proplets/b/presence", properties=marks)
    fleet.handle(replace(deletion, at=fleet.now))
    assert play(fleet, 3).experiment("e").state == "completed"


def test_only_the_latest_removals_are_stored(monkeypatch):
    """Beyond the limit, the oldest removed device is forgotten (ROUND-038)."""
    monkeypatch.setattr(removed_devices, "MAX_REMOVED", 2)
    assert remove(Fleet(), *"abc").states.get("removed", "") == ("b", "c")


def test_sum_does_not_wait_for_a_removed_member_of_its_committee():
    """The round fails at once, and a resume needs a replacement for the device (ROUND-038)."""
    fleet = remove(deliver_masked(started("abc", update_type="sum"), "abc"), "c")
    assert "too few devices remain to unmask" in fleet.outcome("e:0001").message
    assert "need 3 devices, so replace NEW" in fleet.message
    fleet.bring_online("d", runtimes=RUNTIMES)
    assert "needs at least 3 participants" in resume_on(fleet, "ab")
    assert resume_on(fleet, "abd") is None


def test_open_sum_stays_masked_when_a_removal_fails_its_round():
    """The sum is abandoned, so a resume with other devices reveals nothing (EXP-088)."""
    fleet = remove(deliver_masked(started("abcde", update_type="sum"), "abc"), "e")
    assert cancellations(fleet)["e:0001:d"] == ABANDON_SUM
    assert resume_on(fleet, "abcd") is None


def test_version_whose_sum_was_unmasked_is_not_summed_again_without_one_device():
    """The second sum would reveal that device's update (EXP-088)."""
    fleet = remove(deliver_masked(started("abcde", update_type="sum"), "abcd"), "e")
    assert "could reveal the data of d" in resume_on(fleet, "abc")
    for smaller in ({"k_of_n": 3}, {"at_least": 3}, {"participants_per_round": 3}):
        assert "could reveal the data of" in resume_on(fleet, "abcd", **smaller)
    assert resume_on(fleet, "abcd", k_of_n=4) is None


def test_sum_over_enough_other_devices_reveals_no_single_update():
    """A resume must differ from an unmasked sum by at least three devices (EXP-088)."""
    fleet = remove(deliver_masked(started("abcde", update_type="sum"), "abcd"), "e")
    fleet.bring_online(*"xyz", runtimes=RUNTIMES)
    assert "could reveal the data of x" in resume_on(fleet, "abcdx")
    assert resume_on(fleet, "abcdxyz") is None


def test_resume_with_the_same_devices_warns_of_an_earlier_sum_without_one():
    """Released programs resume in this way after a fix (EXP-088)."""
    fleet = deliver_masked(started("abcd", update_type="sum"), "abc")
    fleet.task("d", TaskStatus.FAILED, "e:0001", "exit_code")
    fleet.handle(SecureSumFinished(fleet.now, "e:0001", ("d",), None))
    fleet.advance_time(3)
    assert resume(fleet) is None
    assert "could reveal the data of d" in notices(fleet)[0]


def test_added_device_brings_its_owners_requirement_of_secure_sums():
    """A resume adopts the new owner's minimum sum size, or is rejected below it (EXP-086)."""
    fleet = started("abc")
    stop(fleet)
    fleet.bring_online("d", runtimes=RUNTIMES, min_sum_devices={"train": 4})
    assert "needs at least 4 participants" in resume_on(fleet, "abd")
    assert resume_on(fleet, "abcd") is None
    assert (fleet.starts["e:0002"].update_type, fleet.starts["e:0002"].sum_of) == ("sum", 4)


def test_masked_fit_is_not_repeated_without_a_device_that_was_in_its_sums(tmp_path):
    """The difference between the two fits' histograms would be that device's (EXP-088)."""
    fleet = FitFleet(folder=tmp_path, names="abcd").start_fit()
    while not fleet.experiment("e").fit or not fleet.experiment("e").fit.sums:
        fleet.run_sums()
    remove(fleet, "stranger", "d")
    assert "d was removed" in fleet.outcome("e:0001").message
    assert "removed device d; a secure sum over a, b, c, d" in fleet.message
    assert "could reveal the data of d" in resume_on(fleet, "abc")


def test_unmasked_fit_starts_again_without_a_removed_device(tmp_path):
    """The failure suggests a resume, which fits on the remaining device (EXP-087)."""
    fleet = remove(FitFleet(folder=tmp_path, names="ab").start_fit(), "b")
    assert fleet.message.endswith("`roost experiment resume e --on a`")
    assert resume_on(fleet, "a") is None
    fleet.advance_time(0)
    assert fleet.requests[-1].devices == ("a",)


@pytest.mark.parametrize(("devices", "counts_rows"), [("ab", False), ("abd", True)])
def test_rows_are_counted_again_only_if_a_resume_adds_a_device(devices, counts_rows):
    """A private experiment that only loses a device needs no new row count (EXP-086)."""
    fleet = remove(play(private(total=50.0, devices="abc")), "c")
    fleet.bring_online("d")
    assert resume_on(fleet, devices) is None
    fleet.advance_time(2)
    counts = [start for name, start in fleet.starts.items() if name.startswith("rows-")]
    assert [start.participants for start in counts] == [tuple(devices)] * counts_rows


def test_added_device_whose_owner_would_refuse_the_task_is_refused():
    """A resume cannot add a device that requires privacy to a non-private experiment (EXP-086)."""
    fleet = started()
    stop(fleet)
    fleet.bring_online("d", budgets=frozenset({"train"}))
    assert "d cannot take part: requires differential privacy" in resume_on(fleet, "abd")


def test_fair_sampling_still_waits_for_battery_after_a_removal():
    """The wait counts only the devices that remain (EXP-087)."""
    fleet = remove(started("abc", k_of_n=2, choose="fair"), "c")
    fleet.report_telemetry("a", low=True)
    fleet.train("e:0001", "a", "b")
    assert fleet.message.startswith("waiting: 1 of 2 participants")


def fail_after_unmasking(fleet, summed, round_id="e:0001"):
    """Fail a round whose sum over these devices was unmasked, but whose total was lost."""
    missing = sorted(set(fleet.invited_names(round_id)) - set(summed))
    deliver_masked(fleet, summed, round_id)
    fleet.handle(SecureSumFinished(fleet.now, round_id, tuple(missing), None))
    fleet.advance_time(300)
    assert fleet.round(round_id).status == "failed"
    return fleet


def follow_advice(fleet, text):
    """Resume with the options of the command in a message."""
    words = text.split("`")[1].split()[4:]
    fields = {}
    for flag, value in zip(words[::2], words[1::2], strict=True):
        fields[FIELD_BY_FLAG[flag]] = int(value) if value.isdigit() else value
    return resume_on(fleet, fields.pop("participants").split(","), **fields)


def test_every_unmasked_sum_since_the_last_version_restricts_a_resume():
    """A resume is rejected if it is too close to an earlier sum, not just the last (EXP-088)."""
    fleet = fail_after_unmasking(started("abcd", update_type="sum"), "abcd")
    fleet.bring_online(*"xyz", runtimes=RUNTIMES)
    assert resume_on(fleet, "abcdxyz") is None
    fail_after_unmasking(fleet, "abcdxyz", "e:0002")
    assert "could reveal the data of d" in resume_on(fleet, "abc")


def test_new_version_lifts_the_restriction(tmp_path):
    """The record of unmasked sums is cleared once the fit publishes a version (EXP-088)."""
    fleet = FitFleet(folder=tmp_path, names="abcd").start_fit().run_sums(3)
    stop(fleet)
    assert fleet.states.get("experiment", "e").devices.unmasked_sums == (tuple("abcd"),)
    assert resume(fleet) is None
    fleet.advance_time(60)
    assert fleet.finish("e:0002") is not None
    assert fleet.states.get("experiment", "e").devices.unmasked_sums == ()


def test_exposure_is_found_exactly_if_some_possible_sum_is_too_close():
    """`find_exposure` agrees with a brute-force search over all possible sums (EXP-088)."""
    fleet = fail_after_unmasking(started("abcd", update_type="sum"), "abcd")
    experiment = fleet.states.get("experiment", "e")
    for pool in (pool for size in range(3, 8) for pool in combinations("abcdxyz", size)):
        for fewest, most in combinations_with_replacement(range(3, len(pool) + 1), 2):
            sizes = range(fewest, most + 1)
            sums = (set(devices) for size in sizes for devices in combinations(pool, size))
            is_exposed = any(0 < len(devices ^ set("abcd")) < 3 for devices in sums)
            assert (find_exposure(experiment, pool, sizes) is not None) == is_exposed


def test_quorum_that_can_omit_the_added_devices_is_refused():
    """The sum could consist of the earlier devices and one more (EXP-088)."""
    fleet = fail_after_unmasking(started("abcd", update_type="sum"), "abcd")
    fleet.bring_online(*"xyz", runtimes=RUNTIMES)
    assert "could reveal the data of x" in resume_on(fleet, "abcdxyz", k_of_n=5)


def test_inherited_quorum_that_can_omit_a_device_gets_a_warning():
    """A resume with unchanged options is accepted, but warns of a possible exposure (EXP-088)."""
    fleet = fail_after_unmasking(started("abcd", update_type="sum", k_of_n=3), "abcd")
    assert resume(fleet) is None
    assert "could reveal the data of a" in notices(fleet)[0]


def test_resume_with_a_selector_is_refused_after_a_summed_device_was_removed():
    """The next sum would lack only the removed device, and so reveal its data (EXP-088)."""
    fleet = Fleet().connect_and_sync(*"abcd", runtimes=RUNTIMES)
    fleet.start_experiment(participants=(), among={}, at_least=3, update_type="sum", timeout_s=30.0)
    remove(fail_after_unmasking(fleet, "abcd"), "d")
    assert "could reveal the data of d" in resume(fleet)


def test_round_is_not_repeated_automatically_without_a_removed_device_of_its_sum():
    """A scheduled experiment fails, because its next sum would expose the device (EXP-088)."""
    fleet = Fleet().connect_and_sync(*"abcd", runtimes=RUNTIMES)
    fleet.set_clock("2026-01-10T01:59:00+00:00")
    fleet.start_experiment(update_type="sum", at_least=3, cron="0 * * * *", timeout_s=30.0)
    fleet.advance_time(61)
    deliver_masked(fleet, "abcd").handle(SecureSumFinished(fleet.now, "e:0001", (), None))
    remove(fleet, "d").advance_time(3600)
    assert (list(fleet.starts), fleet.experiment("e").removed_devices) == (["e:0001"], ("d",))
    assert "could reveal the data of d" in fleet.message


@pytest.mark.parametrize(
    "fields",
    [{}, {"k_of_n": 4}, {"at_least": 4}, {"on_timeout": "aggregate", "min_updates": 4}],
    ids=str,
)
def test_command_in_a_refusal_resumes_with_the_devices_of_the_unmasked_sum(fields):
    """The suggested resume is accepted, and its round needs all four devices (EXP-088)."""
    fleet = started("abcde", {"runtimes": RUNTIMES}, update_type="sum", **fields)
    fail_after_unmasking(fleet, "abcd")
    assert follow_advice(fleet, resume_on(fleet, "abc")) is None
    start = fleet.starts["e:0002"]
    assert (sorted(start.participants), start.k_of_n) == (list("abcd"), 4)


def test_added_devices_do_not_help_if_the_quorum_lets_a_sum_omit_them():
    """The suggested resume requires all devices (EXP-088)."""
    fleet = started("abcd", {"runtimes": RUNTIMES}, update_type="sum", k_of_n=3)
    remove(fail_after_unmasking(fleet, "abcd"), "d").bring_online(*"xy", runtimes=RUNTIMES)
    refusal = resume_on(fleet, "abcxy")
    assert "could reveal the data of d" in refusal
    assert follow_advice(fleet, refusal) is None
    assert fleet.starts["e:0002"].k_of_n == 5


@pytest.mark.parametrize("is_scheduled", [False, True])
def test_devices_that_join_by_label_must_all_be_in_the_next_sum(is_scheduled):
    """Neither a plain resume nor a schedule may sum only the remaining devices (EXP-088)."""
    fields = {"participants": (), "among": {}, "at_least": 3, "k_of_n": 3}
    fleet = started("abcd", {"runtimes": RUNTIMES}, update_type="sum", **fields)
    running = fleet.states.get("experiment", "e")
    remove(fail_after_unmasking(fleet, "abcd"), "d").bring_online(*"xy", runtimes=RUNTIMES)
    if is_scheduled:
        running = replace(running, devices=fleet.states.get("experiment", "e").devices)
        experiment, _ = fail_before_differencing(running, "abcxy", "d")
        assert experiment.devices.needed == ("d",)
    else:
        assert "--on a,b,c,x,y -k 5 --at-least 5" in resume(fleet)


def test_a_newer_sum_does_not_hide_the_exposure_of_a_removed_device():
    """EXP-088."""
    fleet = started("abcdefg", update_type="sum", at_least=3, k_of_n=3)
    running = fleet.states.get("experiment", "e")
    history = replace(running.devices, unmasked_sums=(tuple("abc"), tuple("abcdefg")))
    experiment, _ = fail_before_differencing(replace(running, devices=history), "abcefg", "d")
    assert experiment.devices.needed == ("d",)


def test_command_after_a_removal_is_not_one_that_would_be_refused():
    """The suggested resume respects an earlier unmasked sum (EXP-087, EXP-088)."""
    fleet = fail_after_unmasking(started("abcdef", update_type="sum"), "abcd")
    assert follow_advice(fleet, resume(remove(fleet, "f"))) is None


@pytest.mark.parametrize("devices", ["abcd", "abcxy"])
def test_masked_fit_goes_on_with_a_replacement_or_with_enough_new_devices(tmp_path, devices):
    """These are the ways that its message names (EXP-088)."""
    fleet = FitFleet(folder=tmp_path, names="abcd").start_fit()
    fleet.run_sums(3)
    assert "enroll d again with its data, or add 2 devices" in remove(fleet, "d").message
    fleet.bring_online(*devices, runtimes=RUNTIMES)
    assert resume_on(fleet, devices) is None
    fleet.advance_time(0)
    assert fleet.round("e:0002").status == "open"


def test_first_sum_of_a_fit_counts_once_all_devices_have_submitted(tmp_path):
    """The sum server unmasks it although the fit has failed (EXP-088)."""
    fleet = FitFleet(folder=tmp_path, names="abcd").start_fit()
    fleet.run_tasks()
    assert "could reveal the data of d" in resume_on(remove(fleet, "d"), "abc")


def test_masked_fit_resumes_without_a_device_that_was_in_no_sum(tmp_path):
    """The suggested resume is accepted, because no total has been unmasked yet (EXP-088)."""
    fleet = remove(FitFleet(folder=tmp_path, names="abcd").start_fit(), "d")
    assert follow_advice(fleet, fleet.message) is None


def test_scheduled_fit_resumes_with_a_warning_because_each_run_sums_the_tables_anyway(tmp_path):
    """A scheduled fit may resume without a device that was in its earlier sums (EXP-088)."""
    fleet = FitFleet(folder=tmp_path, names="abcd")
    fleet.set_clock("2026-01-10T01:59:00+00:00")
    fleet.start_fit(at_least=4, cron="0 * * * *", rounds=3).advance_time(60)
    remove(fleet.run_sums(3), "d")
    assert follow_advice(fleet, fleet.message) is None
    assert "summed the same data" in notices(fleet)[-1]


def test_replacement_that_lacks_the_project_is_refused_with_the_way_to_send_it():
    """A resume is accepted only once the enrolled device has the project (EXP-086)."""
    digest = "ab" * 32
    card = {"runtimes": ("program",), "programs": (digest,)}
    fleet = remove(started("ab", card, task_wasm_image=f"program:{digest}"), "b")
    fleet.bring_online("b", runtimes=("program",))
    assert "b lacks the experiment's project; to send it" in resume(fleet)
    fleet.bring_online("b", **card)
    assert resume(fleet) is None


@pytest.mark.parametrize("selection", [{}, {"participants": (), "among": {}}], ids=str)
def test_running_fit_needs_all_its_devices_despite_at_least(tmp_path, selection):
    """A removal after an unmasked sum fails the fit, and the message cites that sum (EXP-087).

    Regression: the advice was a resume that differencing rules out.
    """
    fleet = FitFleet(folder=tmp_path, names="abcd").start_fit(at_least=3, **selection)
    remove(fleet.run_sums(3), "d")
    assert fleet.message.startswith("it needs the removed device d; a secure sum over a, b, c, d")
    assert fleet.experiment("e").removed_devices == ("d",)


def test_fit_with_at_least_resumes_without_a_device_that_was_in_no_sum(tmp_path):
    """The failure suggests the remaining devices, and that resume is accepted (EXP-087)."""
    fleet = remove(FitFleet(folder=tmp_path, names="abcd").start_fit(at_least=3), "d")
    assert fleet.message.endswith("`roost experiment resume e --on a,b,c`")
    assert follow_advice(fleet, fleet.message) is None
