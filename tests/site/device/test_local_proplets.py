"""An owner's commands find the proplet that is meant, and say so when they find none."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from roost.client.errors import UsageError
from roost.proplet.adapters.logs.egress_log import EgressLog, EgressRecord
from roost.site.device import allowed_programs, mount_rules
from roost.site.device.local_proplets import get_local_proplet
from roost.site.device_enrollment import DeviceFolder
from roost.site.state_dir import StateDir

from tests.support.platforms import SANDBOX_CONSENT


@pytest.fixture
def device(tmp_path):
    """Return the settings of a device that enrolled with --dir and has sent one output."""
    root = tmp_path / "device"
    settings = {
        "ROOST_PROPLET_ID": "attic",
        "ROOST_STATE_DIR": str(root / "state"),
        "ROOST_DATA_DIR": str(root / "data"),
    }
    DeviceFolder(root).write_settings(settings)
    (root / "data" / "study").mkdir(parents=True)
    (root / "state").mkdir()
    EgressLog(root / "state", lambda: 2e9).add(
        EgressRecord("output", "t1", "program:x", "out/t1", 12)
    )
    return settings


def test_a_proplet_under_systemd_does_not_trust_its_site_as_the_others_do(tmp_path, monkeypatch):
    state = StateDir(tmp_path)
    assert get_local_proplet(state, "proplet-1").trusts_by_setting
    state.proplet("proplet-1").mkdir(parents=True)
    (state.proplet("proplet-1") / "roost.env").touch()
    assert not get_local_proplet(state, "proplet-1").trusts_by_setting
    monkeypatch.setenv("ROOST_SUPERVISOR", "compose")
    assert get_local_proplet(state, "proplet-1").trusts_by_setting


def test_a_program_cannot_have_the_name_of_a_purpose(tmp_path):
    """After a rollback, the terms for the purpose would admit the program (GUEST-110)."""
    entry = allowed_programs.build_program_entry(["true"], tmp_path)
    with pytest.raises(UsageError, match="reserved"):
        allowed_programs.allow_program(tmp_path / "programs.toml", "roost-trees.1", entry)


def test_concurrent_data_rules_are_all_stored(tmp_path):
    file, mounts = tmp_path / "mounts.toml", [f"m{n}" for n in range(16)]
    with ThreadPoolExecutor(16) as pool:
        list(
            pool.map(lambda m: mount_rules.add_grant(file, m, ["*"], ["#"], reports=False), mounts)
        )
    assert {grant.mount for grant in mount_rules.read_rules(file)} == set(mounts)


def test_concurrent_changes_to_programs_are_all_stored(tmp_path):
    file, entry = (
        tmp_path / "programs.toml",
        allowed_programs.build_program_entry(["true"], tmp_path),
    )
    for number in range(8):
        allowed_programs.allow_program(file, f"old{number}", entry)
    with ThreadPoolExecutor(16) as pool:
        jobs = [
            pool.submit(allowed_programs.allow_program, file, f"new{n}", entry) for n in range(8)
        ]
        jobs += [pool.submit(allowed_programs.forbid_program, file, f"old{n}") for n in range(8)]
        for job in jobs:
            job.result()
    assert set(allowed_programs.read_programs(file)) == {f"new{n}" for n in range(8)}


@pytest.mark.parametrize("name", ["data/mount.toml", "mounts.toml", "data/study/mounts.toml"])
def test_a_rule_in_a_file_that_no_proplet_reads_is_not_reported_as_in_force(roost, device, name):
    root = Path(device["ROOST_DATA_DIR"]).parent
    result = roost("data", "allow", "--dataset", "study", "--sum-of", 3, "--file", root / name)
    assert result.out.startswith("not in force: ")
    assert f"attic reads {root / 'data/mounts.toml'}" in result.err


def test_a_rule_for_a_misspelled_proplet_is_not_reported_as_in_force(roost, state):
    state.mount("proplet-1", "study").mkdir(parents=True)
    allow = ["data", "allow", "--dataset", "study", "--sum-of", 3, "--state", state.root, "--json"]
    for _ in range(2):  # the first attempt creates the folder
        assert roost(*allow, "--on", "proplet1").json[0]["in_force"] is False
    assert roost(*allow, "--on", "proplet-1").json[0]["in_force"] is True


def test_a_rule_reaches_the_proplet_by_its_name_or_through_a_link(
    roost, device, monkeypatch, tmp_path
):
    rules, link = Path(device["ROOST_DATA_DIR"], "mounts.toml"), tmp_path / "link.toml"
    link.symlink_to(rules)
    allow = ["data", "allow", "--sum-of", 3, "--dataset"]
    assert "not in force" not in roost(*allow, "study", "--file", link).out
    for name, value in device.items():
        monkeypatch.setenv(name, value)
    assert "not in force" not in roost(*allow, "other", "--on", "attic").out
    assert [grant.mount for grant in mount_rules.read_rules(rules)] == ["study", "other"]
    assert "other" in roost("data", "policy").out


def test_a_program_in_a_file_that_no_proplet_reads_gets_a_warning(roost, device):
    data = Path(device["ROOST_DATA_DIR"])
    wrong = roost(
        "program", "allow", "x", "--file", data / "program.toml", *SANDBOX_CONSENT, "--", "true"
    )
    assert f"attic reads {data / 'programs.toml'}" in wrong.err
    right = roost(
        "program", "allow", "x", "--file", data / "programs.toml", *SANDBOX_CONSENT, "--", "true"
    )
    assert "has no effect" not in right.err


@pytest.mark.parametrize("how", ["environment", "dir", "file", "working directory"])
def test_sent_finds_a_device_that_enrolled_in_another_folder(roost, device, monkeypatch, how):
    root = Path(device["ROOST_DATA_DIR"]).parent
    if how == "environment":
        for name, value in device.items():
            monkeypatch.setenv(name, value)
    elif how == "working directory":
        monkeypatch.chdir(root)
    options = {"dir": ["--dir", root], "file": ["--file", root / "data/mounts.toml"]}
    assert "attic t1 of program:x" in roost("data", "sent", *options.get(how, [])).out


@pytest.mark.parametrize("options", [[], ["--on", "atic"], ["--dir", "."]])
def test_sent_fails_when_it_finds_no_proplet(roost, state, options):
    result = roost("data", "sent", "--state", state.root, *options)
    assert result.code == 2
    assert "no proplet" in result.err
    assert "nothing has left" not in result.out


def test_sent_fails_when_it_cannot_read_the_log(roost, device):
    """`Path.exists` hides this error, and from Python 3.14 on also a denied permission."""
    state = Path(device["ROOST_STATE_DIR"])
    state.rename(state.with_name("moved"))
    state.symlink_to(state)
    result = roost("data", "sent", "--dir", state.parent)
    assert "cannot read" in result.err
    assert "nothing has left" not in result.out


@pytest.mark.parametrize("how", ["environment", "working directory"])
def test_program_commands_find_a_device_that_enrolled_in_another_folder(
    roost, device, monkeypatch, tmp_path, how
):
    file = Path(device["ROOST_DATA_DIR"], "programs.toml")
    allowed_programs.allow_program(
        file, "old", allowed_programs.build_program_entry(["true"], tmp_path)
    )
    monkeypatch.chdir(tmp_path if how == "environment" else file.parents[1])
    if how == "environment":
        for name, value in device.items():
            monkeypatch.setenv(name, value)
    assert [row["program"] for row in roost("program", "list", "--json").json] == ["old"]
    assert roost("program", "remove", "old").code == 0
    assert (
        "No proplet reads"
        not in roost("program", "allow", "new", *SANDBOX_CONSENT, "--", "true").err
    )
    assert list(allowed_programs.read_programs(file)) == ["new"]
