"""The soak test's verdict distinguishes a leak from use that has reached its limit."""

import pytest

from .resource_growth import AUDIT, LEAKING_BROKER, Sample, find_problems, format_table


def samples(size_after, resource="memory: manager", tasks=36_000):
    return [Sample(done, {resource: size_after(done)}) for done in range(1000, tasks + 1, 1000)]


@pytest.mark.parametrize("spike", [0, 20_000_000])
def test_growth_that_stops_at_the_cap_passes(spike):
    capped = samples(lambda tasks: 4000 * min(tasks, 20_000) + spike * (tasks == 36_000))
    assert find_problems(capped) == []
    assert "| 0 | below the limit |" in format_table(capped)


def test_slow_linear_growth_is_not_called_level():
    table = format_table(samples(lambda tasks: 52 * tasks, "disk: sum-server"))
    assert "| 52 | below the limit |" in table
    assert "level" not in table


def test_leak_is_reported_even_if_memory_grows_in_steps():
    leaking = samples(lambda tasks: 1_000_000 * (tasks // 2000))
    assert find_problems(leaking) == ["memory: manager still grows by 500 bytes per task"]
    assert "| 500 | **grows** |" in format_table(leaking)


def test_audit_trail_passes_but_is_not_called_level():
    audit = samples(lambda tasks: 500 * tasks, AUDIT)
    assert find_problems(audit) == []
    assert "| 500 | grows for 400 days |" in format_table(audit)


def test_old_mosquitto_may_grow_only_by_its_known_leak():
    known = samples(lambda tasks: 1400 * tasks, f"memory: {LEAKING_BROKER}")
    assert find_problems(known) == []
    assert "**grows**" in format_table(known)
    assert find_problems(samples(lambda tasks: 2000 * tasks, f"memory: {LEAKING_BROKER}"))
    assert find_problems(samples(lambda tasks: 1400 * tasks, "memory: broker"))


def test_short_run_does_not_pass():
    [problem] = find_problems(samples(lambda _tasks: 0, tasks=28_000))
    assert problem == "a verdict needs 6 samples from 24,000 tasks on"
