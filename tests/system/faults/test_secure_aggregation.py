"""``kill -9`` of real processes while the updates of a round come as one private sum."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace

import pytest
from roost.chassis.effects import Publish
from roost.chassis.service import PARTIALS_NAME
from roost.protocol.round import topics
from roost.protocol.round.messages import RoundComplete, RoundStart, RoundStatus, UpdateType
from roost.site.broker_config.mosquitto import find_mosquitto
from roost.wire.blob import BLOB_CHUNK

from .cases import Case, kill, with_victim
from .failpoint import WINDOW_BYTES, KillRequest
from .fleet import OPERATOR, Fleet, base_model
from .leftovers import retained
from .processes import PROPLETS, service
from .rounds import await_outcome, publish_base
from .secure_sums import SERVER, broker

pytestmark = [
    pytest.mark.system,
    pytest.mark.slow,
    pytest.mark.skipif(
        find_mosquitto() is None,
        reason="SKIPPED LOUDLY: mosquitto is not installed (Debian: apt install mosquitto)",
    ),
]
TOTAL = "fl/rounds/{round}/total"
CASES = (
    kill("proplet-2", "masked", "publish", "publish", "tasks/sums/{round}/parts/{me}"),
    kill(SERVER, "adding", "after effect", "effect", "Add"),
    kill("manager", "total-unforwarded", "before forward", "took", TOTAL),
    kill("coordinator", "total-uncommitted", "before commit", "took", "fml/updates"),
    broker(kill(SERVER, "added", "puback", "publish", TOTAL)),
)
LATE_PIECE = 200
"""A piece in the second half of a large masked input or total."""
PART_PIECE = kill(SERVER, "part-piece", "piece", "blob", "proplet-1", nth=LATE_PIECE)
TOTAL_PIECE = kill("coordinator", "total-piece", "piece", "blob", SERVER, nth=LATE_PIECE)
DURING_TRANSFER = (
    with_victim(TOTAL_PIECE, SERVER),
    *(
        pytest.param(case, marks=pytest.mark.thorough)
        for case in (
            PART_PIECE,
            with_victim(PART_PIECE, "proplet-1"),
            broker(PART_PIECE),
            TOTAL_PIECE,
        )
    ),
)


def start(fleet: Fleet, name: str, size: str = "small") -> None:
    """Start training a new, deterministic model on three devices."""
    publish_base(fleet, name, size)
    order = RoundStart(
        round_id=name,
        model_uri=topics.MODEL.format(name=name, version=0),
        task_wasm_image=f"blob:{OPERATOR}/{fleet.operator.image.sha256}",
        participants=PROPLETS,
        hyperparams={"epochs": 1, "lr": 0.1, "batch_size": 2, "seed": 7, "dataset": size},
        k_of_n=len(PROPLETS),
        timeout_s=60.0,
        update_type=UpdateType.SUM,
    )
    fleet.operator.send(Publish(topics.ROUND_START.format(), order.encode()))


@pytest.fixture(scope="module")
def fleet(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Fleet]:
    """A whole Roost with a sum server."""
    folder = tmp_path_factory.mktemp("summed")
    found = Fleet(folder, FAULT_ON_DEMAND=1)
    found.services[SERVER] = service(SERVER, found.broker.url, folder, FAULT_ON_DEMAND=1)
    try:
        found.start()
        yield found
    finally:
        found.abandon()


@pytest.fixture(scope="module")
def undisturbed(fleet: Fleet) -> RoundComplete:
    """The outcome of a round in which nobody is killed."""
    start(fleet, "undisturbed")
    found = await_outcome(fleet, "undisturbed")
    assert found.outcome is RoundStatus.COMPLETED, found
    return found


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_round_produces_an_identical_model_after_a_kill(
    fleet: Fleet, undisturbed: RoundComplete, case: Case
) -> None:
    """SUM-010, SUM-015, SUM-051."""
    fleet.arm(case.at, replace(case.order, name=case.order.name.replace("{round}", case.name)))
    start(fleet, case.name)
    fleet.await_kills({case.at: case.victim})
    fleet.process_named(case.victim).start()
    done = await_outcome(fleet, case.name)
    assert (done.outcome, done.updates) == (RoundStatus.COMPLETED, len(PROPLETS)), done
    assert done.model_digest == undisturbed.model_digest


@pytest.fixture(scope="module")
def undisturbed_large(fleet: Fleet) -> RoundComplete:
    """Return the outcome of an undisturbed round whose blobs are sent on demand."""
    start(fleet, "undisturbed-large", "large")
    return await_outcome(fleet, "undisturbed-large")


@pytest.mark.parametrize("case", DURING_TRANSFER, ids=lambda case: case.name)
def test_large_transfer_resumes_after_a_kill(
    fleet: Fleet, undisturbed_large: RoundComplete, case: Case
) -> None:
    """Masked inputs and the total are sent once, and never retained (SUM-055)."""
    log = fleet.folder / f"{case.at}.pieces"
    log.unlink()  # Every round's total has the same digest.
    fleet.arm(case.at, case.order)
    start(fleet, case.name, "large")
    fleet.await_kills({case.at: case.victim})
    fleet.process_named(case.victim).start()
    done = await_outcome(fleet, case.name)
    assert (done.outcome, done.updates) == (RoundStatus.COMPLETED, len(PROPLETS)), done
    assert done.model_digest == undisturbed_large.model_digest
    received = Counter[str]()
    for _, digest, size in map(str.split, log.read_text().splitlines()):
        received[digest] += int(size)
    assert max(received.values()) <= 4 * len(base_model("m", "large")) + 3 * WINDOW_BYTES, received
    chunks = filter(None, map(BLOB_CHUNK.match, retained(fleet.broker.url)))
    assert {ids["owner"] for ids in chunks} <= {OPERATOR, "model-server"}
    assert not list(fleet.folder.glob(f"*/state/{PARTIALS_NAME}/*"))


def test_total_lost_by_manager_and_broker_is_requested_again(
    fleet: Fleet, undisturbed: RoundComplete
) -> None:
    """SUM-051."""
    fleet.arm("manager", KillRequest("before forward", "took", "fl/rounds/lost/total"))
    start(fleet, "lost")
    fleet.await_kills({"manager": "manager"})
    fleet.broker.kill()
    fleet.restart_stopped()
    done = await_outcome(fleet, "lost")
    assert (done.outcome, done.updates) == (RoundStatus.COMPLETED, len(PROPLETS)), done
    assert done.model_digest == undisturbed.model_digest
