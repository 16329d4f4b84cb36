"""The warning about imports that a project's dependencies do not cover."""

import os
import sys

import pytest
from roost.client.projects.folder import read_project
from roost.client.projects.undeclared_imports import warn_undeclared_imports

from tests.support.package_index import write_files

INSTALLED = {
    "alpha-1.dist-info/METADATA": "Name: alpha\nRequires-Dist: py-beta; extra == 'all'",
    "py_beta-1.dist-info/METADATA": "Name: py_beta\nRequires-Dist: alpha",
    "py_beta-1.dist-info/RECORD": "beta/__init__.py,,",
}
PROJECT = {
    "main.py": "import os, net",
    "src/net/__init__.py": "from . import layers",
    "src/net/layers.py": "import beta.sparse",
    "requirements.txt": "alpha",
}


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, "src/net/layers.py cannot import beta; add py-beta to"),
        ({"requirements.txt": "./local"}, "cannot require './local'"),
        ({"requirements.txt": "alpha[all]"}, None),
        ({"requirements.txt": "py-beta-headless"}, None),
        ({"beta.py": ""}, None),
        ({"main.py": "import not_installed"}, None),
        ({"main.py": "try: import beta\nexcept ImportError: pass"}, None),
        ({"main.py": "with suppress(ImportError): import beta"}, None),
        ({"main.py": "if TYPE_CHECKING: import beta"}, None),
        ({"main.py": "import ("}, None),
    ],
)
def test_only_imports_that_would_fail_on_a_device_are_reported(tmp_path, changes, expected):
    """PROG-097."""
    env = os.environ | {"PYTHONPATH": str(write_files(tmp_path / "packages", INSTALLED))}
    project = read_project(write_files(tmp_path / "study", PROJECT | changes))
    warnings = list(warn_undeclared_imports(project, sys.executable, env))
    assert len(warnings) == bool(expected)
    assert all(expected in warning for warning in warnings)
