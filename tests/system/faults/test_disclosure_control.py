"""Named partners and pooled thresholds with real processes: `kill -9`, and released peers."""

import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Final

import pytest
from roost.chassis.effects import Publish
from roost.proplet.adapters.secure_sum.key_store import SumKeys
from roost.protocol.task import topics
from roost.protocol.task.request import CancelTask, TaskOutput, TaskRequest
from roost.protocol.task.secure_sum.sum_thresholds import CellRange, CellRule, SumThresholds
from roost.protocol.task.secure_sum.sums import PrivateSum, SumStatus
from roost.site.broker_config.mosquitto import find_mosquitto
from roost.sums.partners import format_partner

from tests.proplet.programs import allow, entry
from tests.support.waiting import DEADLINE_S

from .cases import Case, kill
from .secure_sums import SERVER, SUMMING, WITHIN_S, SummingFleet, kill_at

pytestmark = [
    pytest.mark.system,
    pytest.mark.slow,
    pytest.mark.skipif(find_mosquitto() is None, reason="mosquitto is not installed"),
]

PARTNERS: Final = ("proplet-1", "proplet-2")
COUNTS: Final = "1 1234567 20000000"
RAW_TOTAL: Final = b"4\n4938268\n80000000\n"
PUBLISHED_TOTAL: Final = b"withheld\nwithheld\n80000000\n"
THRESHOLDS: Final = SumThresholds(
    min_count=5, ranges=(CellRange(rule=CellRule.WITHHOLD, start=0, cells=3),)
)
KILLS: Final = (
    kill_at(SERVER, "part-unacked", "after commit", "took", "parts/+", nth=3),
    kill(SERVER, "adding", "before effect", "effect", "Add"),
    kill(SERVER, "publishing", "publish", "publish", "totals/{round}"),
    kill(SERVER, "added", "after effect", "effect", "Add"),
    kill_at(PARTNERS[0], "masked", "publish", "publish", "parts/{me}"),
)


class PartneredFleet(SummingFleet):
    """Four proplets, of which two name each other."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        for name in SUMMING:
            data = folder / name / "data"
            (data / "ward").mkdir()
            allow(data, warm=entry(folder / name, [str(shutil.which("echo")), COUNTS]))

    def name_partners(self) -> None:
        """Write the partners' policies. Their keys must exist."""
        named = [
            format_partner(name, SumKeys(self.state(name) / "sums").public.sign)
            for name in PARTNERS
        ]
        for name in PARTNERS:
            self.rules(name).write_text(
                "[[allow]]\nmount = 'ward'\nimages = ['program:warm']\ntopics = ['#']\n"
                f"sum_of = 3\npartners = {named}\n"
            )

    def rules(self, name: str) -> Path:
        """Return the path of a proplet's policy."""
        return self.folder / name / "data" / "mounts.toml"

    def launch(
        self, name: str, thresholds: SumThresholds | None, within_s: float = WITHIN_S
    ) -> None:
        """Launch a sum of all devices' counts, which three of them would satisfy."""
        wanted = PrivateSum(at_least=3, thresholds=thresholds)
        task = TaskRequest(
            task_id=name,
            image="program:warm",
            proplets=tuple(SUMMING),
            mounts=("ward",),
            outputs=(TaskOutput(file="numbers", topic=f"totals/{name}", sum=wanted),),
            deadline_s=within_s,
        )
        self.operator.send(Publish(topics.LAUNCH.format(), task.encode()))

    def published(self, name: str) -> bytes:
        """Wait for a sum's total."""
        return self.until(lambda: self.operator.last(f"totals/{name}"), f"{name} has a total")

    def arm_case(self, case: Case) -> None:
        """Kill a process at the case's step of the sum that has the case's name."""
        self.arm(case.at, replace(case.order, name=case.order.name.replace("{round}", case.name)))


@pytest.fixture(scope="module")
def fleet(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PartneredFleet]:
    running = PartneredFleet(tmp_path_factory.mktemp("partners"))
    try:
        running.start()
        running.name_partners()
        yield running
    finally:
        running.abandon()


@pytest.mark.parametrize("case", KILLS, ids=lambda case: case.name)
def test_partners_and_thresholds_survive_a_kill(fleet: PartneredFleet, case: Case) -> None:
    """The server's files never hold the raw total (SUM-015, SUM-065, SUM-073)."""
    fleet.arm_case(case)
    fleet.launch(case.name, THRESHOLDS)
    fleet.await_kills({case.at: case.victim})
    if case.victim == SERVER:
        files = [fleet.services[SERVER].log, *filter(Path.is_file, fleet.state(SERVER).rglob("*"))]
        assert not [file for file in files if RAW_TOTAL.split()[1] in file.read_bytes()]
    fleet.process_named(case.victim).start()
    ended = fleet.await_sum(case.name)
    assert (ended.state, ended.missing, ended.min_count) == (SumStatus.ADDED, (), 5), ended
    assert fleet.published(case.name) == PUBLISHED_TOTAL
    fleet.until(lambda: not any((fleet.state(SERVER) / "parts").iterdir()), "inputs are deleted")


def test_a_partner_that_dies_after_the_plan_fails_the_sum(fleet: PartneredFleet) -> None:
    """The three other devices would have been enough (SUM-073)."""
    case = kill_at(PARTNERS[1], "lost", "publish", "publish", "parts/{me}")
    fleet.arm_case(case)
    fleet.launch(case.name, None, within_s=DEADLINE_S)
    fleet.await_kills({case.at: case.victim})
    # End only the dead partner's task, so that the sum closes when the others have submitted.
    # A short deadline would close it too, but on a busy machine before their inputs arrive.
    cancel = CancelTask(reason="the device was killed").encode()
    fleet.operator.send(Publish(topics.CANCEL.format(task_id=f"{case.name}:{case.victim}"), cancel))
    ended = fleet.await_sum(case.name)
    fleet.restart_stopped()
    assert (ended.reason, fleet.operator.last(f"totals/{case.name}")) == ("partner_missing", None)
