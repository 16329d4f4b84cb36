"""The commands against a running Roost of two proplets."""

from __future__ import annotations

import json
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
from roost.chassis.transfer.blobs import file_sha256
from roost.client import RoostError, connect
from roost.client.mqtt.connection import BrokerConnection
from roost.protocol.round.formats.model import parse_model
from roost.protocol.round.messages import ModelIndex
from roost.protocol.task.presence import PresenceStatus
from roost.protocol.task.topics import PRESENCE
from roost.site.broker_folder import BrokerFolder
from roost.site.workload_folders import find_workload_folders

from tests.support.cli import PROPLETS, Roost, RunningRoost, kill_and_wait, start
from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.success_messages import breaks
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = pytest.mark.system


def test_ready_event_doctor_and_list_report_all_proplets(
    running: RunningRoost, roost: Roost
) -> None:
    assert running.ready["missing"] == []
    assert sorted(running.ready["proplets"]) == list(PROPLETS)
    assert "proplet-2  online" in roost("top", *running.at).out
    doctor = roost("doctor", "--json", *running.at)
    assert doctor.code == 0, doctor.out
    found = {finding["what"]: finding for finding in doctor.json}
    assert found["proplets"]["found"] == "proplet-1, proplet-2"
    assert str(running.ready["pid"]) in found["instance"]["found"]
    rows = roost("device", "list", "--json", *running.at).json
    newer = ["waits", "device_model", "os", "owner_labels", "operator_labels", "limitations"]
    assert list(rows[0])[-6:] == newer
    assert [(row["proplet"], row["status"]) for row in rows] == [(p, "online") for p in PROPLETS]
    assert "train" in rows[0]["mounts"]
    assert {"manager", "model-server", "coordinator", "readiness"} <= set(running.ready["pids"])


def test_a_second_up_on_the_same_state_is_refused(running: RunningRoost, roost: Roost) -> None:
    """The error names the PID of the running instance."""
    answer = roost("up", *running.at)
    assert answer.code == 2
    assert f"pid {running.ready['pid']}" in answer.err


def test_a_second_up_on_the_same_port_is_refused(
    running: RunningRoost, roost: Roost, tmp_path: Path
) -> None:
    """The error names the instance that holds the port and how to stop it."""
    instance = running.state.read_instance()
    assert instance is not None
    answer = roost("up", "--port", instance.port, "--state", tmp_path / "other")
    assert answer.code == 3
    assert f"port {instance.port} is in use by the Roost in {running.state.root}" in answer.err
    assert f"(pid {instance.pid})" in answer.err  # not its broker, which would come back
    assert f"`roost down{running.state.option}`" in answer.err
    assert "--broker" not in answer.err


def test_round_with_defaults_completes_and_is_listed_and_shown(
    running: RunningRoost, roost: Roost
) -> None:
    done = roost("round", "start", "--id", "r-cli", "--hyperparams", '{"lr":0.05}', *running.at)
    assert done.code == 0, done
    assert "round r-cli completed" in done.out
    listed = roost("round", "list", "--json", *running.at).json
    assert ("r-cli", "completed") in [(row["round"], row["state"]) for row in listed]
    shown = roost("round", "show", "r-cli", "--json", *running.at)
    assert shown.json[-1]["verdicts"] == dict.fromkeys(PROPLETS, "accepted")
    assert roost("round", "watch", "r-cli", *running.at).code == 0
    assert roost("round", "show", "r-nobody", *running.at).code == 1


def test_verify_names_a_deleted_version(
    running: RunningRoost, roost: Roost, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A round's updates can outlive its base model, and also its result."""
    assert roost("model", "pull", "0", "-o", "initial", *running.at).code == 0
    assert roost("model", "push", "initial", "--model", "pruned", *running.at).code == 0
    for round_id in ("r-first", "r-second"):
        assert roost("round", "start", "--id", round_id, "--model", "pruned", *running.at).code == 0
    expected = "fl/models/pruned_v1 does not exist, or has been deleted"
    find = ModelIndex.find
    with monkeypatch.context() as retention:  # Unlike a deletion, it keeps the round's updates.
        retention.setattr(
            ModelIndex, "find", lambda index, topic: None if "_v1" in topic else find(index, topic)
        )
        assert expected in roost("round", "verify", "r-first", *running.at).err
    assert roost("model", "remove", "pruned", 1, "--yes", *running.at).code == 0
    assert expected in roost("round", "verify", "r-second", *running.at).err


@breaks("ROUND_VERIFIED")
def test_verify_recomputes_the_aggregate_and_detects_a_modified_update(
    running: RunningRoost, roost: Roost
) -> None:
    assert (
        roost("round", "start", "--id", "r-again", "--strategy", "fedavgm", *running.at).code == 0
    )
    told = roost("round", "verify", "r-again", *running.at)
    assert told.code == 0, told
    assert "is the result of applying fedavgm to these updates" in told.out
    (verified,) = roost("round", "verify", "r-again", "--json", *running.at).json
    assert [each["participant"] for each in verified["updates"]] == list(PROPLETS)
    assert verified["model_digest"] in told.out

    for file in (running.state.service("coordinator") / "spool" / "r-again").iterdir():
        content = bytearray(file.read_bytes())
        content[-1] ^= 1  # the last number's sign, or a little of it
        file.write_bytes(content)
        break
    wrong = roost("round", "verify", "r-again", *running.at)
    assert (wrong.code, wrong.out) == (1, "")
    assert "does not match the aggregate" in wrong.err
    assert "An update, or the file of strategy 'fedavgm', has been modified" in wrong.err

    shutil.rmtree(running.state.service("coordinator") / "spool" / "r-again")
    assert "no longer stored" in roost("round", "verify", "r-again", *running.at).err
    assert "produced no model" in roost("round", "verify", "r-nobody", *running.at).err
    instance = running.state.read_instance()
    assert instance is not None
    elsewhere = ("--state", running.state.root / "x", "--broker", instance.broker)
    assert "on the coordinator's machine" in roost("round", "verify", "r-again", *elsewhere).err


def test_unknown_participant_error_lists_the_known_proplets(
    running: RunningRoost, roost: Roost
) -> None:
    answer = roost("round", "start", "--on", "proplet-1,nobody", *running.at)
    assert answer.code == 1
    assert "nobody" in answer.out
    assert "proplet-1" in answer.out
    assert "proplet-2" in answer.out


def test_model_name_resolves_to_newest_version_and_unknown_name_is_rejected(
    running: RunningRoost, roost: Roost
) -> None:
    given = ["--on", "proplet-1", "--json", *running.at]
    listed = roost("model", "list", "--json", *running.at).json
    newest = [row["topic"] for row in listed if row["model"] == "global_model"][-1]
    answer = roost("round", "start", "--model", "global_model", *given)
    assert (answer.code, answer.json[-1]["base_model"]) == (0, newest)
    for command in ("round", "experiment"):
        answer = roost(command, "start", "--model", "nobodys", *running.at)
        assert answer.code == 2
        assert "there is no model 'nobodys'; available models: " in answer.err


def test_missing_model_version_fails_the_round(running: RunningRoost, roost: Roost) -> None:
    missing = ["--model", "fl/models/global_model_v999"]
    answer = roost("round", "start", *missing, "--timeout", 40, *running.at)
    assert answer.code == 1
    assert "global_model_v999" in answer.out


def test_detached_experiment_can_be_stopped_and_watched(
    running: RunningRoost, roost: Roost
) -> None:
    args = ["--id", "e-cli", "--rounds", 500, "--detach", "--hyperparams", '{"lr":0.05}']
    assert roost("experiment", "start", *args, *running.at).code == 0
    stopped = roost("experiment", "stop", "e-cli", "--json", *running.at)
    assert stopped.code == 0
    assert stopped.json[0]["state"] in ("stopping", "stopped")
    watched = roost("experiment", "watch", "e-cli", "--json", *running.at)
    assert watched.code == 0
    assert watched.json[-1]["state"] == "stopped"
    assert "such as e-cli:0001" in roost("round", "show", "e-cli", *running.at).err
    again = roost("experiment", "start", "--id", "e-cli", "--rounds", 500, *running.at)
    assert again.code == 0
    assert "experiment e-cli was started before; showing its outcome" in again.err
    assert "stopped, " in again.out
    other = roost("experiment", "start", "--id", "e-cli", "--rounds", 2, *running.at)
    assert (other.code, other.out) == (1, "")
    assert "a different request: rounds was 500 and is now 2" in other.err


def test_reused_round_id_with_a_different_request_is_rejected(
    running: RunningRoost, roost: Roost
) -> None:
    first = ["round", "start", "--id", "r-reused", "--on", "proplet-1", *running.at]
    quick = ["--hyperparams", '{"lr":0.05,"epochs":1}']
    assert roost(*first, *quick).code == 0
    again = roost(*first, *quick, "--json")
    assert (again.code, again.json[0]["outcome"]) == (0, "completed")
    assert json.loads(again.err) == {
        "note": "round r-reused was started before; showing its outcome"
    }
    other = roost(*first, "--hyperparams", '{"lr":0.5}', "-k", 1, "--json")
    assert other.code == 1
    (told,) = other.json
    assert told["differs"] == {
        "hyperparams": {"first": {"lr": 0.05, "epochs": 1}, "now": {"lr": 0.5}}
    }


def test_per_round_option_samples_participants_for_each_round(
    running: RunningRoost, roost: Roost
) -> None:
    options = ["--id", "e-some", "--rounds", 2, "--per-round", 1, "--hyperparams", '{"lr":0.05}']
    *rounds, end = roost("experiment", "start", "--json", *options, *running.at).json
    assert (end["state"], end["rounds_completed"]) == ("completed", 2)
    assert [list(each["verdicts"].values()) for each in rounds] == [["accepted"]] * 2


def test_experiment_continues_the_latest_model_unless_fresh(
    running: RunningRoost, roost: Roost
) -> None:
    start = ("experiment", "start", "--rounds", 1, "--hyperparams", '{"lr":0.05}', *running.at)
    assert roost(*start, "--id", "e-one").code == 0
    second = roost(*start, "--id", "e-two")
    assert "e-two continues global_model_v" in second.err
    assert "created by experiment e-one; use `--fresh`" in second.err
    third = roost(*start, "--id", "e-three", "--fresh", "--json")
    *_, end = third.json
    assert end["order"]["model_uri"] == "fl/models/global_model_v0"
    assert "continues" not in end
    assert end["evaluation"]["num_samples"] > 0, "the last version is measured, too"
    topic = roost("experiment", "start", "--fresh", "--model", "fl/models/m_v3", *running.at)
    assert topic.code == 2
    assert "specify a model name" in topic.err


def test_concurrent_experiment_on_the_same_model_is_rejected(
    running: RunningRoost, roost: Roost
) -> None:
    long = ("--rounds", 1000, "--hyperparams", '{"lr":0.01}', "--detach")
    assert roost("experiment", "start", "--id", "e-long", *long, *running.at).code == 0
    try:
        second = roost("experiment", "start", *running.at)
        assert second.code == 1
        assert "roost experiment stop e-long" in second.out + second.err
        with pytest.raises(RoostError, match="experiment e-long is already training global_model"):
            connect(state=running.state.root).experiments.start()
    finally:
        assert roost("experiment", "stop", "e-long", *running.at).code == 0


def test_round_that_degrades_the_model_suggests_or_performs_a_rollback(
    running: RunningRoost, roost: Roost
) -> None:
    """ROUND-060. The seeds are fixed, because generated IDs would vary the accuracies."""
    made = roost(
        "model", "init", "--arch", "mlp", "--layers", "64,16,10", "--model", "m", *running.at
    )
    assert made.code == 0
    start = ("round", "start", "--model", "m", *running.at, "--hyperparams")
    assert roost(*start, '{"lr":0.1,"epochs":9,"holdout":0.2,"seed":1}').code == 0
    ruinous = '{"lr":1000,"holdout":0.2,"seed":1}'
    ruined = roost(*start, ruinous)
    assert ruined.code == 0
    assert "`roost model rollback m@1` to restore fl/models/m_v1" in ruined.out
    assert roost("model", "rollback", "fl/models/m_v1", *running.at).code == 0
    ruined = roost(*start, ruinous, "--on-worse", "rollback", "--json")
    (outcome,) = ruined.json
    assert (outcome["model_version"], outcome["worse_than"]) == (4, 3)
    assert outcome["base_evaluation"]["accuracy"] > 0.5
    experiment = ("experiment", "start", "--model", "m", "--rounds", 2, "--json", *running.at)
    *_, end = roost(*experiment, "--hyperparams", '{"lr":0.1,"holdout":0.2,"seed":1}').json
    rows = [
        row for row in roost("model", "list", "--json", *running.at).json if row["model"] == "m"
    ]
    digests = {row["version"]: row["digest"] for row in rows}
    assert digests[1] == digests[3] == digests[5], "version 4 was rolled back"
    (best,) = [row for row in rows if row["best"]]
    accuracies = {row["topic"]: row["evaluation"].get("accuracy", 0) for row in rows}
    assert accuracies[best["topic"]] == max(accuracies.values())
    # The summary considers only the experiment's own versions.
    own = [accuracies[row["topic"]] for row in rows if row["version"] > 5]
    assert accuracies[end["best_model"]] == max(own)


def test_models_are_listed_pulled_and_rolled_back(
    running: RunningRoost, roost: Roost, tmp_path: Path
) -> None:
    """A rollback creates one new version with the old content."""
    assert roost("round", "start", "--hyperparams", '{"lr":0.05}', *running.at).code == 0
    listed = roost("model", "list", "--json", *running.at).json
    rows = [row for row in listed if row["topic"].startswith("fl/models/global_model_v")]
    assert rows[0]["topic"] == "fl/models/global_model_v0"
    assert rows[0]["latest"] is False
    assert 0 <= rows[-1]["metrics"]["accuracy"] <= 1
    assert "while training" in roost("model", "list", *running.at).out
    first = roost("model", "pull", "0", "-o", tmp_path / "zero", *running.at)
    assert first.code == 0
    old = parse_model((tmp_path / "zero").read_bytes())
    assert old.tensors["layers.0.weight"].shape == (16, 64)
    back = roost("model", "rollback", 0, "--json", *running.at)
    assert back.code == 0, back
    assert back.json[0]["digest"] == rows[0]["digest"]
    assert back.json[0]["version"] == rows[-1]["version"] + 1
    again = roost("model", "rollback", 0, *running.at)
    assert again.code == 0
    assert "already has that content" in again.out
    latest = roost("model", "pull", "-o", tmp_path / "latest", *running.at)
    assert latest.code == 0
    new = parse_model((tmp_path / "latest").read_bytes())
    assert np.array_equal(new.tensors["layers.0.weight"], old.tensors["layers.0.weight"])
    missing = roost("model", "pull", "999", *running.at)
    assert missing.code == 1
    assert "there is no version 999 of global_model; the newest are" in missing.err
    path = roost("model", "pull", "./tuned", *running.at)
    assert "there is no version ./tuned of global_model; the newest are" in path.err
    topic = roost("model", "pull", "fl/models/global_model_v999", *running.at)
    assert "ROOST_KEEP_GB; the newest are fl/models/global_model_v" in topic.err
    nobody = roost("model", "pull", "latest", "--model", "nope", *running.at)
    assert nobody.code == 1
    assert re.search("there is no model 'nope'; available models: .*global_model", nobody.err)


def test_model_init_is_idempotent_and_never_overwrites_a_version(
    running: RunningRoost, roost: Roost
) -> None:
    init = ["model", "init", "--arch", "mlp", "--layers", "64,16,10"]
    assert roost(*init, *running.at).code == 0
    other = roost(*init, "--seed", 1, *running.at)
    assert other.code == 1
    assert "never overwritten" in other.err
    linear = ["model", "init", "--arch", "linear", "--layers", "3,1", "--model", "house_prices"]
    made = roost(*linear, "--json", *running.at)
    assert made.code == 0
    assert made.json[0]["topic"] == "fl/models/house_prices_v0"
    pulled = roost("model", "pull", "--model", "house_prices", "-o", "-", *running.at)
    assert json.loads(pulled.out)["w"] == [0, 0, 0]


def test_workloads_are_listed_and_reloaded(running: RunningRoost, roost: Roost) -> None:
    listed = roost("workload", "list", "--json", *running.at)
    assert listed.code == 0
    rows = {row["file"]: row for row in listed.json}
    assert rows["federated-learning.toml"] in roost("workload", "check", "--json").json
    assert roost("workload", "reload", *running.at).code == 0
    here = ["--state", "site"]
    assert roost("broker", "setup", "--listen", "192.0.2.7", *here).code == 0
    rights = BrokerFolder(Path("site/broker")).paths.acl
    rights.unlink()
    instance = running.state.read_instance()
    assert instance is not None
    assert roost("workload", "reload", *here, "--broker", instance.broker).code == 0
    assert "user manager" in rights.read_text(), "they follow from the bindings"


def test_workload_check_locates_an_invalid_binding_without_a_manager(
    roost: Roost, tmp_path: Path
) -> None:
    found = {row["file"]: row for row in roost("workload", "check", "--json").json}
    own = Path(find_workload_folders(None).paths[-1]) / "sensor-summary.toml"
    assert found[own.name] == {
        "file": own.name,
        "launches": ["sensors/summarise", "sensors/readings"],
        "forwards": ["sensors/+/+/summary -> sensors/summaries"],
        "schedules": [],
        "services": [],
        "sha256": file_sha256(own),
    }
    said = roost("workload", "check").out
    assert re.search(r"sensors/summarise, sensors/readings {2,}sensors/\+/\+/summary", said)
    assert f"  {file_sha256(own)[:12]}\n" in said
    (tmp_path / "mine.toml").write_text(
        '[[schedule]]\nname = "nightly"\ncron = "@daily"\ntask = { image = "program:backup" }\n'
        '[[service]]\nname = "display"\ntask = { image = "program:show", proplet = "attic" }\n'
    )
    assert "nightly    display   " in roost("workload", "check", tmp_path).out
    (tmp_path / "bad").mkdir()
    (tmp_path / "bad" / "x.toml").write_text('[[forward]]\nfrom = "a/#"\n')
    answer = roost("workload", "check", tmp_path / "bad", "--json")
    assert answer.code == 1
    problem = answer.json[0]["problems"][0]
    assert (problem["file"], problem["line"]) == ("x.toml", 1)


def test_watch_timeout_exits_with_code_4(running: RunningRoost, roost: Roost) -> None:
    answer = roost("round", "watch", "r-never", "--timeout", 0.5, *running.at)
    assert answer.code == 4
    assert "r-never" in answer.err


def test_ctrl_c_during_watch_exits_with_code_130(running: RunningRoost) -> None:
    process = start("round", "watch", "r-never", "--timeout", 60, *running.at)
    with process:
        # It waits once its connection is there; the interpreter is up long before.
        wait_for_connection(process.pid)
        process.send_signal(signal.SIGINT)
        assert process.wait(DEADLINE_S) == 130


def wait_for_connection(pid: int) -> None:
    """Wait until a process has a TCP connection."""
    wait_until(
        lambda: any(_target(fd).startswith("socket:") for fd in Path(f"/proc/{pid}/fd").iterdir()),
        f"process {pid} has a socket",
        max_pause_s=0.005,
    )


def _target(link: Path) -> str:
    try:
        return str(link.readlink())
    except OSError:
        return ""


def test_killed_proplet_restarts_with_a_new_boot_id(running: RunningRoost) -> None:
    instance = running.state.read_instance()
    assert instance is not None
    with BrokerConnection.connect(instance.broker) as wire:
        topic = PRESENCE.format(proplet_id="proplet-2")
        received = wire.retained(topic)
        assert received is not None
        before = json.loads(received.payload)["boot_id"]
        wire.subscribe(topic)
        kill_and_wait(running.ready["pids"]["proplet-2"])
        wire.await_message(
            lambda r: (
                json.loads(r.payload)["boot_id"] != before
                and json.loads(r.payload)["status"] == PresenceStatus.ONLINE
            ),
            DEADLINE_S,
            "proplet-2 did not come back",
        )


def test_up_prints_next_steps_with_a_valid_round_request(tmp_path: Path) -> None:
    argv = [sys.executable, "-m", "roost.cli", "up", "--proplets", "1"]
    argv += ["--state", str(tmp_path / "s"), "--port", str(free_port())]
    with Process(argv, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        lines = []
        for line in process.stdout:
            lines.append(line)
            if "round start" in line:
                break
        process.send_signal(signal.SIGTERM)
        process.stdout.read()
        assert process.wait(DEADLINE_S) == 0
    text = "".join(lines)
    assert "mosquitto_sub -h 127.0.0.1" in text
    assert "data digits --proplets 1" in text
    order = next(line for line in lines if "mosquitto_pub" in line)
    message = json.loads(order.partition(" -m '")[2].rstrip("'\n"))
    assert message["task_wasm_image"].startswith("blob:operator/")
    assert message["participants"] == ["proplet-1"]
    assert "manager" in text
