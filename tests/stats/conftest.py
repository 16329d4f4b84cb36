"""A fleet of three clinics, shared by the tests of one file."""

import pytest

from tests.stats.fleet import LocalFleet, clinics


@pytest.fixture(scope="module")
def imported(tmp_path_factory):
    return LocalFleet(tmp_path_factory.mktemp("clinics"), clinics())


@pytest.fixture
def fleet(imported):
    imported.settings, imported.fields = {}, {}
    return imported
