"""A site's workloads and its owners' terms need no manual step after `pip install --upgrade`."""

import json
import shlex
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.support.ports import free_port
from tests.support.releases import LAST_RELEASE, RELEASES, TRAINING_GUESTS
from tests.support.waiting import DEADLINE_S, wait_until

from .test_install import READY, page
from .test_live_upgrade import (
    INSTALLATION,
    UPGRADING,
    Repository,
    assert_preserved,
    await_device_update,
    enroll,
    failed_tasks,
    finish_round,
    new_user,
    queue_gate,
    rows,
)
from .user import User

pytestmark = [pytest.mark.slow, pytest.mark.system, pytest.mark.thorough]

ADD_A_DEVICE = "docs/getting-started/add-a-device.md"
RUN_LOCAL_BROKER = "PATH=$PATH:/usr/sbin; exec mosquitto -p $PORT"
RUN_DEVICE = "set -a; . .roost/board/proplet.env; exec python -m roost.updater"
TRAIN = "roost experiment start ./study --dataset fruit --on attic,proplet-1"
SCRIPT = """
import numpy as np
import roost.train as fl

assert any(fl.data_folder("data").iterdir())
model = {"rounds": np.zeros(1, np.float32)}
with fl.round(model, samples=1):
    model["rounds"] += 1
"""
INFERENCE_BINDING = """
[[service]]
name = "inference"
[service.task]
image = "program:answer"
proplets = ["proplet-2"]
stream = { topics = ["fruit/ask"], to = "outputs/proplet-2/answer" }
"""
PRINT_ROUNDS = "import safetensors.numpy as s; print(s.load_file('study.safetensors')['rounds'])"
BATCH = 40  # readings
ORCHARD = "weight,height,kind\n" + "".join(
    f"{100.5 + n},{2.5 + n % 7},{'pear' if n % 2 else 'apple'}\n" for n in range(300)
)
ORCHARD_DEVICES = "attic,shed,proplet-3"


def start_project(site: User, device: User) -> None:
    """Approve a project whose model counts rounds. Finish two, and leave the third open."""
    for user, name, target in ((site, "cellar", "--proplet proplet-1"), (device, "attic", "")):
        user.run("cat > fruit.csv", stdin=page(f"examples/fruit/{name}.csv"))
        user.run(f"roost data import fruit.csv --label kind --mount fruit {target}")
    site.run(
        """
        mkdir gates study
        cat > study/train.py
        echo numpy > study/requirements.txt
        for n in 0 1 2 3; do
            roost program allow gate-$n --read $PWD/gates -- \\
                sh -c "until [ -e $PWD/gates/$n ]; do sleep 0.2; done"
        done
    """,
        stdin=SCRIPT,
    )
    site.run_until("roost proplet list | grep fruit", "attic")
    with site.running(f"{TRAIN} --id pilot --rounds 1", "approval"):
        for user, target in ((site, "--on proplet-1"), (device, "")):
            user.run_until(f"roost program review {target}", "fl.round")
            user.run(f"roost program approve {target}")
        site.run_until("roost experiment watch pilot", "completed, 1 of 1 rounds")
    queue_gate(site, 0)
    site.run_until("roost task show gate-0 --json", '"state":"running"')
    with site.running(f"{TRAIN} --id live --rounds 4 --time 3600 --detach", "packed:"):
        # The delivery needs the proplet's only slot, so the next gate must queue behind it.
        site.run_until("roost task list | grep roost-delivery", "1 of 2")
        queue_gate(site, 1)
        site.run("touch gates/0")
        await_device_update(site, 1)
    finish_round(site, 1)


def assert_project_completes(site: User) -> None:
    """Check that each round counts once, and that the same folder needs no new approval."""
    site.run("touch gates/3")
    assert "completed, 4 of 4 rounds" in site.run("roost experiment watch live")
    site.run("roost round verify live:0002; roost round verify live:0003")
    assert "completed, 1 of 1 rounds" in site.run(f"{TRAIN} --rounds 1 --approval-timeout 60")
    site.run("roost model pull study -o study.safetensors")
    assert site.run(f"python -c {shlex.quote(PRINT_ROUNDS)}") == "[6.]\n"


def request_prediction(user: User, topics: str, message: dict[str, float], expected: str) -> Any:
    """Repeat a request to the broker on `$PORT` until the answer contains `expected`."""
    request = f"mosquitto_rr -p $PORT -W 5 {topics} -m '{json.dumps(message)}'"
    return json.loads(user.run_until(request, expected))


def start_streaming_inference(site: User) -> Any:
    """Serve a model with `roost model answer`, the only way in 0.3.0. Return its first answer."""
    site.run("""
        roost model init --table fruit.csv --label kind --name fruit
        roost program allow answer --network -- \\
            roost model answer fruit --broker mqtt://127.0.0.1:$PORT
    """)
    site.run_until("roost proplet list | grep answer", "proplet-2")
    site.run("mkdir -p workloads; cat > workloads/answer.toml", stdin=INFERENCE_BINDING)
    site.run("roost workload reload")
    return predict_fruit(site)


def predict_fruit(site: User) -> Any:
    topics = "-t fruit/ask -e outputs/proplet-2/answer"
    return request_prediction(site, topics, {"weight": 0.9, "redness": 0.1}, "predicted kind")


def predict_pump(device: User, version: int) -> Any:
    topics = "-t pumps/readings -e pumps/predictions"
    return request_prediction(device, topics, {"heat": 70.5}, f"fl/models/pumps_v{version}")


def publish_readings(device: User) -> None:
    readings = ({"heat": 50.5 + n, "state": "ok" if n < 20 else "worn"} for n in range(BATCH))
    lines = "".join(f"{json.dumps(reading)}\n" for reading in readings)
    device.run("mosquitto_pub -p $PORT -q 1 -t pumps/labeled -l", stdin=lines)


def await_readings(device: User, batches: int) -> None:
    """Wait until the collection has stored each published reading exactly once."""
    counts = f"readings: {batches * BATCH} stored, 0 pending, 0 rejected"
    device.run_until("roost data collect --dataset pumps", counts)


def train_and_promote(site: User, version: int) -> None:
    site.run(f"""
        roost experiment start --dataset pumps --on attic --rounds 1
        roost model promote fl/models/pumps_v{version}
    """)


def collect_and_serve(site: User, device: User) -> None:
    """Collect readings from the device's local broker, and serve a model trained on them."""
    device.run("""
        roost data local-broker mqtt://127.0.0.1:$PORT --read 'pumps/#' --publish 'pumps/#'
        roost data collect pumps/labeled --dataset pumps --label state --interval 1
    """)
    device.run_until("roost data collect --dataset pumps --json", '"collecting":true')
    publish_readings(device)
    await_readings(device, 1)
    device.run("roost data allow --dataset pumps --training")
    site.run_until("roost proplet list | grep pumps", "attic")
    train_and_promote(site, 1)
    site.run("roost model serve pumps --on attic --monitor 1")
    predict_pump(device, 1)


def retrain_and_predict(site: User, device: User, version: int) -> Any:
    """Train a version on as many batches of readings, and return the served model's answer."""
    await_readings(device, version)
    train_and_promote(site, version)
    return predict_pump(device, version)


def share_orchard(site: User, *devices: User) -> None:
    """Import a table on three devices, with terms for the installed release's two guests."""
    for user, target in ((site, "--on proplet-3"), *((device, "") for device in devices)):
        user.run("cat > orchard.csv", stdin=ORCHARD)
        user.run(f"""
            roost data import orchard.csv --label kind --dataset orchard {target}
            roost data allow --dataset orchard --training {target}
            roost stats allow --dataset orchard {target}
        """)
    site.run_until("roost proplet list | grep -c orchard", "3")


def use_orchard(site: User) -> list[dict[str, Any]]:
    """Train with secure aggregation on all three devices, and return the table's statistics."""
    start = f"roost experiment start --dataset orchard --on {ORCHARD_DEVICES} --rounds 1"
    assert "completed, 1 of 1 rounds" in site.run(f"{start} --sum-of 3")
    results = rows(site, "stats describe weight --dataset orchard --quantiles ''")
    # The notes differ between releases.
    return [{name: row[name] for name in row if name != "notes"} for row in results]


def start_nightly_training(site: User) -> None:
    """Retrain and promote a model of each dataset, with one night per minute. Await the first."""
    for dataset, devices in (("pumps", "attic"), ("orchard", ORCHARD_DEVICES)):
        site.run(f"roost experiment start --id nightly-{dataset} --model nightly-{dataset} "
                 f"--dataset {dataset} --on {devices} --promote --at '* * * * *' --zone UTC "
                 """--hyperparams '{"holdout": 0.25}' --rounds 365 --detach""")  # fmt: skip
    await_nights(site, dict.fromkeys(count_nights(site), 0), 1)


def count_nights(site: User) -> dict[str, int]:
    """Return the number of completed rounds of each nightly experiment, none of which may fail."""
    nightly = [row for row in rows(site, "experiment list") if "nightly" in row["experiment"]]
    assert [(row["state"], row.get("rounds_failed") or 0) for row in nightly] == [
        ("running", 0)
    ] * 2
    return {row["experiment"]: row["rounds_completed"] for row in nightly}


def await_nights(site: User, since: dict[str, int], nights: int) -> None:
    """Wait until each nightly experiment has completed this many more rounds than in `since`."""
    wait_until(
        lambda: count_nights(site),
        f"each nightly experiment has {nights} more rounds than {since}",
        accept=lambda counts: all(counts[name] >= since[name] + nights for name in since),
        details=lambda: site.run("roost experiment list; roost task list"),
        deadline_s=2 * DEADLINE_S,
        max_pause_s=5,
    )


def install(repository: Repository, folder: Path, package: str, *other_packages: str) -> User:
    """Return a new user who has the repository's release, and a free port in `$PORT`."""
    user = new_user(folder, *other_packages)
    repository.pip(user, INSTALLATION if package == "roost" else ADD_A_DEVICE, package)
    assert user.run("roost --version").startswith(f"roost, version {repository.release_version}")
    user.settings["PORT"] = str(free_port())
    return user


def assert_terms_name_old_guest(release: str, *owners: User) -> None:
    """Check that the upgrade did not rewrite any owner's terms."""
    for owner in owners:
        terms = owner.run("find .roost -name mounts.toml | xargs cat")
        assert TRAINING_GUESTS[release] in terms
        assert "program:roost-" not in terms


def assert_healthy(site: User, *devices: User) -> None:
    """Check that no task has failed, and that no machine reports a problem."""
    assert not (failed := failed_tasks(site)), json.dumps(failed, indent=1)
    site.run("roost status")
    for user in (site, *devices):
        user.run("roost doctor")


def update_late_devices(site: User, release: str, version: str) -> str:
    """Update the devices if the server does not support their release; return their version."""
    if release == LAST_RELEASE:
        return RELEASES[release]
    assert "updated: 2 of 2" in site.run("roost device update")
    return version


@pytest.mark.timeout(1800)  # Five pip installations and two projects download their packages.
@pytest.mark.parametrize("release", ["800f087e", "30ccddfa", "f58996fd", "cc641a43c"])
def test_workloads_continue_after_an_upgrade_and_no_task_fails(public_dir, release):
    """Round 2 of the project spans the site's upgrade, and round 3 the upgrade of `attic`.

    No owner changes any terms. The device `shed` stays on the previous release; after an
    earlier one, both devices are first updated over the air.
    """
    can_collect = release != "800f087e"  # 0.4.0 added `data collect` and `model serve`.
    repository = Repository(public_dir / release / "upgrade.git", release)
    site = install(repository, public_dir / release / "site", "roost", "uv")
    device = install(repository, public_dir / release / "attic", "roost-board")
    old_device = install(repository, public_dir / release / "shed", "roost-board")
    # Nightly rounds would evict the project's updates.
    site.settings["ROOST_KEEP_UPDATES"], device.settings["ROOST_SLOTS"] = "200", "3"
    up = f"roost up --listen 127.0.0.1:{free_port(others=2)} --port $PORT --proplets 3"
    with ExitStack() as background, ExitStack() as device_process:
        background.enter_context(device.running(RUN_LOCAL_BROKER, " running"))
        with site.running(up, READY):
            device_process.enter_context(enroll(site, device, "attic"))
            background.enter_context(enroll(site, old_device, "shed"))
            start_project(site, device)
            fruit = start_streaming_inference(site)
            if can_collect:
                collect_and_serve(site, device)
                share_orchard(site, device, old_device)
                statistics = use_orchard(site)
                start_nightly_training(site)

        version = repository.publish_working_tree()
        repository.pip(site, UPGRADING, "roost")
        with site.running(up, READY):
            site.run_until("roost proplet list | grep '^proplet-2 *online'", version)
            assert_preserved({"answer": fruit}, {"answer": predict_fruit(site)})
            shed_version = update_late_devices(site, release, version)
            finish_round(site, 2)
            if can_collect:
                nights = count_nights(site)
                publish_readings(device)
                pump = retrain_and_predict(site, device, 2)
                assert_preserved({"statistics": statistics}, {"statistics": use_orchard(site)})
                await_nights(site, nights, 2)  # The first may have started before the upgrade.
            assert_healthy(site, device, old_device)

            device_process.close()
            if can_collect:
                publish_readings(device)  # The local broker queues them for the old session.
            repository.pip(device, UPGRADING, "roost-board")
            device_process.enter_context(device.running(RUN_DEVICE, "broker.connected"))
            site.run_until("roost proplet list | grep '^attic *online'", version)
            nights = count_nights(site) if can_collect else {}
            assert_project_completes(site)
            if can_collect:
                assert_preserved({"answer": pump}, {"answer": predict_pump(device, 2)})
                retrain_and_predict(site, device, 3)
                assert_preserved({"statistics": statistics}, {"statistics": use_orchard(site)})
                await_nights(site, nights, 2)
                assert_terms_name_old_guest(release, site, device, old_device)
            site.run_until("roost proplet list | grep '^shed *online'", shed_version)
            assert_healthy(site, device, old_device)
