"""The seeds of a program that `roost program allow` adds (SEED-006)."""

import sys

from roost.site.device.allowed_programs import read_programs

from tests.support.releases import export_release

SCRIPT = ("--no-sandbox", "--", sys.executable, "-m", "roost.train", "train.py")


def test_owner_allows_public_seeds_for_one_program(roost, tmp_path):
    file = tmp_path / "programs.toml"
    roost("program", "allow", "default", "--file", file, *SCRIPT)
    roost("program", "allow", "open", "--file", file, "--public-seeds", *SCRIPT)
    settings = [entry.env.get("ROOST_PUBLIC_SEEDS") for entry in read_programs(file).values()]
    assert settings == [None, "1"]
    assert roost("program", "list", "--file", file).out.count("public seeds") == 1


def test_library_without_secret_seeds_causes_a_warning(roost, tmp_path):
    command = ("program", "allow", "x", "--file", tmp_path / "programs.toml")
    released = export_release(tmp_path, "train", release="30ccddfa")
    assert "Upgrade Roost" in roost(*command, "--env", f"PYTHONPATH={released}", *SCRIPT).err
    assert "Upgrade Roost" not in roost(*command, *SCRIPT).err
