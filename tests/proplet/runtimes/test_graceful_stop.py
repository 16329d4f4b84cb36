"""A stopped program gets SIGTERM and time to clean up, as `srun` needs to cancel its job."""

import pytest
from roost.proplet.guest import Stopper

from tests.proplet.programs import allowed_program, run_request
from tests.support.platforms import linux_only

pytestmark = [pytest.mark.system, linux_only]
# The shell runs its handler only once its foreground command has exited.
SCRIPT = "trap 'echo > $HOME/cancelled; exit' TERM; sh -c 'echo {}; exec sleep 600'"


def test_stopped_program_runs_its_handler(tmp_path):
    """PROG-027."""
    program, stopper = allowed_program(tmp_path, ["/bin/sh", "-c", SCRIPT]), Stopper()
    assert program.run(run_request(tmp_path), stopper, lambda _: stopper.stop()).stopped
    assert any(tmp_path.rglob("cancelled"))
