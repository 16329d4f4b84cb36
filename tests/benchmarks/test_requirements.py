"""A benchmark checks its packages before it measures anything."""

import re
from pathlib import Path

from benchmarks import requirements
from benchmarks.__main__ import main


def test_missing_package_stops_the_run_before_the_first_section(monkeypatch, capsys) -> None:
    monkeypatch.setattr(requirements, "find_spec", lambda name: name != "lightning" or None)
    assert main(["sweeps", "simulation"]) == 2
    message = "simulation needs the package lightning; run `make frameworks`\n"
    assert capsys.readouterr().out == message


def test_every_optional_package_that_a_section_imports_is_listed() -> None:
    root = Path(requirements.__file__).parent
    pattern = rf"^\s*(?:from|import) ({'|'.join(requirements.INSTALL_COMMANDS)})\b"
    imported = {
        (file.relative_to(root).parts[0], package)
        for file in root.glob("*/**/*.py")
        for package in re.findall(pattern, file.read_text("utf-8"), re.MULTILINE)
    }
    listed = {
        (topic.partition("-")[0], name)
        for topic, names in requirements.PACKAGES.items()
        for name in names
    }
    assert imported - listed == {("large", "transformers")}  # It has its own environment.
