"""The kill matrix on PostgreSQL and S3: a standby with an empty folder replaces the victim."""

from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from multiprocessing import forkserver

import pytest

from tests.support.network_namespaces import virtual_network
from tests.support.programs import require_program
from tests.system.faults.test_kill_matrix import *  # noqa: F403 - run all of its tests here
from tests.system.faults.test_kill_matrix import FleetPool

from .standby_fleet import Hosts, StandbyFleet
from .storage import Storage

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.extra, pytest.mark.thorough]


@pytest.fixture(scope="module")
def scenes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[FleetPool]:
    """Yield the fleets that the tests of this module share."""
    for program in ("mosquitto", "weed"):
        require_program(program)
    root = tmp_path_factory.mktemp("fleets")
    forkserver.ensure_running()  # Other tests use it too, so it must stay outside the namespaces.
    with virtual_network() as network, ExitStack() as stack:
        hosts = Hosts.connect(network)
        storage = Storage(hosts.third, root / "s3", stack)
        stack.enter_context(hosts.third.entered())
        made = FleetPool(root, partial(StandbyFleet, hosts, storage))
        stack.callback(made.close)
        yield made
