"""Versions record the code that trained them, and rounds warn if it differs."""

from dataclasses import replace

import pytest
from roost.coordinator.core.events import RollbackRequested
from roost.protocol.round.messages import Rollback
from roost.protocol.round.provenance import ModelCode, Provenance

from tests.coordinator.core.test_experiments import connected_world

DIGEST_A, DIGEST_B, DIGEST_C = (letter * 64 for letter in "abc")


def code(sources=DIGEST_A, project=None, **libraries):
    return Provenance(sources=sources, project=project, libraries=libraries)


def train(world, round_id, *reports):
    """Complete a round with one report per device, and return its warnings."""
    world.announce("c")
    uri = world.versions[-1].topic
    world.start_round(round_id, "abc"[: len(reports)], len(reports), model_uri=uri)
    for device, report in zip("abc", reports, strict=False):
        update = world.make_update(device, round_id)
        world.deliver_update(replace(update, base_model_uri=uri, provenance=report))
    return world.outcome(round_id).message


def test_version_records_the_code_and_a_rollback_restores_it():
    """A version stores its devices' code digest, which a rollback copies with it (CODE-005)."""
    world = connected_world()
    assert train(world, "e:0001", code(torch="2.9.0+cpu"), code(torch="2.9.1")) is None
    assert train(world, "f:0001", code(DIGEST_B), code(DIGEST_B)) is None
    assert train(world, "g:0001", None, None) is None
    world.handle(RollbackRequested(world.now, Rollback(version=1)))
    digests = [version.code and version.code.short_digests for version in world.versions]
    assert digests == [None, DIGEST_A[:12], DIGEST_B[:12], None, DIGEST_A[:12]]
    assert world.versions[4].code.describe() == f"{DIGEST_A[:12]} on a, b; torch 2.9.0+cpu/2.9.1"


@pytest.mark.parametrize(
    ("usual", "other"),
    [
        (code(), code(DIGEST_B)),
        (code(DIGEST_A, DIGEST_C), code(DIGEST_B, DIGEST_C)),
        (code(DIGEST_C, DIGEST_A), code(None, DIGEST_B)),
    ],
)
def test_different_code_is_reported_in_every_round(usual, other):
    """Each round warns with the digests and the devices that run each of them (CODE-006)."""
    world = connected_world()
    for round_id in ("e:0001", "e:0002"):
        warning = train(world, round_id, other, usual, usual)
        assert f"different code ({DIGEST_A[:12]} on b, c; {DIGEST_B[:12]} on a)" in warning


def test_withheld_sources_of_the_same_project_are_no_difference():
    assert train(connected_world(), "r", code(DIGEST_A, DIGEST_C), code(None, DIGEST_C)) is None


def test_sampled_device_with_other_code_is_reported():
    """With one device per round, no single round sees the difference."""
    world = connected_world()
    train(world, "e:0001", code())
    assert f"({DIGEST_B[:12]} on a) than the previous one ({DIGEST_A[:12]})" in train(
        world, "e:0002", code(DIGEST_B)
    )


def test_libraries_and_missing_reports_are_reported_once_per_experiment():
    world, reports = connected_world(), (code(torch="2.9.0"), code(torch="2.10.0"), None)
    warning = train(world, "e:0001", *reports)
    assert "torch 2.9.0 (a) and 2.10.0 (b)" in warning
    assert "the code on c cannot be compared" in warning
    assert train(world, "e:0002", *reports) is None
    assert train(world, "f:0001", *reports) == warning


def test_record_is_bounded_for_any_number_of_variants():
    reports = {f"d{n}": code(f"{n // 5:064x}", x=str(n), **{f"l{n}": "1"}) for n in range(1000)}
    record = ModelCode.combine(reports)
    assert len(record.to_label()) < 2000
    assert record.variants[0].device_list == "d0, d1, d2 and 2 more"


@pytest.mark.parametrize(
    "content",
    ["x", {"sources": "x"}, {"other": 1}, {"sources": DIGEST_A, "libraries": {"a": "\x1b[2J"}}],
)
def test_invalid_report_is_ignored(content):
    """A malformed provenance report or model label parses as None (CODE-001)."""
    assert Provenance.parse(content) is None
    assert ModelCode.from_label(str(content)) is None


def test_library_that_changes_during_an_experiment_is_reported():
    """The first round with a changed library warns, but a new experiment does not (CODE-006).

    The version of a module outside the script's folder is its digest.
    """
    world = connected_world()
    train(world, "e:0001", code(common="aa", torch="2.9.0"))
    edited = code(common="bb", torch="2.9.1", yaml="6.0")
    assert train(world, "e:0002", edited).endswith("than the previous one: common bb (was aa)")
    assert train(world, "e:0003", edited) is None
    assert train(world, "f:0001", code(common="cc")) is None


def test_model_records_each_set_of_packages_without_splitting_the_code() -> None:
    """Devices with one project but different packages count as one code variant (CODE-001)."""
    code = ModelCode.combine(
        {name: Provenance(project="0" * 64, packages=name * 64) for name in "ab"}
    )
    assert len(code.variants) == 1
    assert f"packages {'b' * 12} on b" in ModelCode.from_label(code.to_label()).describe()
