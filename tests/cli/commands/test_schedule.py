"""Schedules are read as their authors meant them, or the difference is reported."""

from datetime import UTC, datetime

import pytest
from roost.protocol.task import cron as calendar
from roost.wire.refusal import RejectedError

MONDAY = datetime(2026, 6, 1, tzinfo=UTC).timestamp()


def schedule(name="sample", cron="0 3 * * *"):
    return f'[[schedule]]\nname = "{name}"\ncron = "{cron}"\n[schedule.task]\nimage = "program:x"\n'


def due_times(cron, count):
    moment = MONDAY
    for _ in range(count):
        moment = calendar.next_run_after(cron, "UTC", moment)
        yield datetime.fromtimestamp(moment, UTC)


@pytest.mark.parametrize(
    ("field", "days"),
    [
        ("sat-sun", "Sat Sun"),
        ("MON-SUN", "Mon Tue Wed Thu Fri Sat Sun"),
        ("6-0", "Sat Sun"),
        ("wed,fri-mon", "Mon Wed Fri Sat Sun"),
        ("fri-tue/2", "Tue Fri Sun"),
        ("7-1", "Mon Sun"),
    ],
)
def test_a_range_of_weekdays_may_cross_sunday(field, days):
    due = due_times(f"0 3 * * {field}", len(days.split()))
    assert " ".join(f"{moment:%a}" for moment in due) == days


def test_ranges_of_months_and_hours_may_wrap_around():
    assert [moment.month for moment in due_times("0 3 1 nov-feb *", 5)] == [11, 12, 1, 2, 11]
    assert [moment.hour for moment in due_times("30 22-1 * * *", 5)] == [0, 1, 22, 23, 0]


@pytest.mark.parametrize("cron", ["0 3 * * 9-1", "0 3 * * sat-sun/0", "0 25-2 * * *"])
def test_an_invalid_range_is_still_rejected(cron):
    with pytest.raises(RejectedError, match="bad"):
        calendar.next_run_after(cron, "UTC", MONDAY)


@pytest.mark.parametrize(
    ("cron", "expected"),
    [
        ("*/90 * * * *", "not every 90 minutes: it runs at minute 0 of the hour"),
        ("*/45 * * * *", "not every 45 minutes: it runs at minute 0, 45 of the hour"),
        ("0 */36 * * *", "not every 36 hours: it runs at hour 0 of the day"),
        ("0 3 */45 * *", "not every 45 days: it runs at day 1 of the month"),
        ("0 3 * * */14", "not every 14 days"),
        ("0-59/90 * * * *", "not every 90 minutes: it runs at minute 0 of the hour"),
        ("0 0-23/5 * * *", "not every 5 hours: it runs at hour 0, 5, 10, 15, 20 of the day"),
        ("0 8-18/36 * * *", "not every 36 hours: it runs at hour 8 of the day"),
        ("15,*/90 * * * *", "'*/90' in cron '15,*/90 * * * *' is not every 90 minutes"),
        ("10/120 * * * *", "it runs at minute 10 of the hour"),
    ],
)
def test_check_warns_of_a_step_that_is_not_an_interval(roost, tmp_path, cron, expected):
    (tmp_path / "a.toml").write_text(schedule(cron=cron))
    result = roost("workload", "check", tmp_path)
    assert result.code == 0
    assert "a.toml: schedule 'sample'" in result.err
    assert expected in result.err


@pytest.mark.parametrize("cron", ["*/15 */6 * */3 *", "@daily", "0 8-18/5 * * 1-5", "5/10 * * * *"])
def test_even_steps_get_no_warning(cron):
    assert calendar.find_misleading_steps(cron) == []


@pytest.mark.parametrize("name", ["SCHED.TOML", "Sched.Toml"])
def test_the_case_of_a_file_suffix_does_not_matter(roost, tmp_path, name):
    (tmp_path / name).write_text(schedule())
    (tmp_path / f"._{name}").write_bytes(b"\x00\x05\x16\x07")  # macOS writes these to USB drives
    assert ["sample"] in [
        row["schedules"] for row in roost("workload", "check", tmp_path, "--json").json
    ]


@pytest.mark.parametrize("name", ["sched.toml.txt", "sched.tml", "sched"])
def test_check_names_the_files_that_it_skips(roost, tmp_path, name):
    (tmp_path / name).write_text(schedule())
    (tmp_path / "README.md").write_text("Our bindings.")
    notes = roost("workload", "check", tmp_path).err
    assert f"skipped {name}:" in notes
    assert "README" not in notes


@pytest.mark.parametrize(
    "text",
    [schedule("night run"), '[[service]]\nname = "a:b"\n[service.task]\nimage = "program:x"\n'],
)
def test_invalid_name_error_uses_the_toml_key(roost, tmp_path, text):
    (tmp_path / "a.toml").write_text(text)
    result = roost("workload", "check", tmp_path)
    assert result.code == 1
    assert "a.toml:2: 'name' must be" in result.out
    assert "task_id" not in result.out
