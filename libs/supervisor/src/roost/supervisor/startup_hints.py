"""The next steps that `roost up` and the demo print, ready to paste."""

import json
import shlex
import shutil
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from roost.chassis.settings import BrokerSettings
from roost.client.demo import HYPERPARAMS
from roost.protocol.round.messages import DEFAULT_MODEL_NAME
from roost.protocol.round.topics import MODEL, ROUND_COMPLETE, ROUND_START, ROUND_STATE
from roost.site.accounts.users import Role
from roost.site.broker import BrokerLaunchPlan
from roost.site.broker_folder import BrokerFolder
from roost.site.phone_invitations import PhoneInvitation
from roost.site.state_dir import StateDir


def roost_command() -> str:
    """Return the command that runs this program: `roost` if it is on PATH, otherwise its path."""
    script = Path(sys.executable).parent / "roost"
    on_path = shutil.which("roost")
    if on_path is not None and Path(on_path).samefile(script):
        return "roost"
    cwd = Path.cwd()
    return str(script.relative_to(cwd)) if script.is_relative_to(cwd) else str(script)


def example_round_request(
    round_id: str, model: str, image: str, participants: Sequence[str]
) -> dict[str, object]:
    """Return the request for a round that needs an update from every participant."""
    return {
        "round_id": round_id,
        "model_uri": model,
        "task_wasm_image": image,
        "participants": list(participants),
        "hyperparams": dict(HYPERPARAMS),
        "k_of_n": len(participants),
        "timeout_s": 120,
    }


def format_next_steps(
    plan: BrokerLaunchPlan, status: Mapping[str, object], state: StateDir
) -> list[str]:
    """Return the lines to print once everything is running.

    Args:
        plan: The broker.
        status: The readiness report: image, proplets, model, round_id, unadopted.
        state: The running Roost's state folder.
    """
    roost, at = roost_command(), state.option
    model, proplets = status["model"], status["proplets"]
    assert isinstance(proplets, list)
    settings = BrokerSettings(broker=plan.url)
    to_broker, prefix = _mosquitto_options(plan, settings), settings.topic_prefix
    first = MODEL.format(name=DEFAULT_MODEL_NAME, version=0)
    watched = " ".join(f"-t '{prefix}{row.filter}'" for row in (ROUND_STATE, ROUND_COMPLETE))
    request = example_round_request(
        str(status["round_id"]), str(model or first), str(status["image"]), proplets
    )
    text = shlex.quote(json.dumps(request, separators=(",", ":")))
    start = prefix + ROUND_START.template
    by_hand = [
        f"  mosquitto_pub {to_broker} -q 1 -t {shlex.quote(start)} -m {text}",
        "or, to watch its progress as well:",
    ]
    lines = [
        *format_model_adoption_hints(status.get("unadopted"), state),
        "",
        "Watch new rounds (omit -R to include earlier ones):",
        f"  mosquitto_sub {to_broker} -R -v {watched}",
        "",
        *([] if model is not None else _first_model_hints(roost, len(proplets), at)),
        *([_START, *by_hand] if proplets else [_START_LATER]),
        f"  {roost} round start{at}",
    ]
    if shutil.which("mosquitto_pub") is None:
        lines.append("(mosquitto_pub and mosquitto_sub are in the mosquitto-clients package.)")
    return [*lines, ""]


def format_project_next_step(
    plan: BrokerLaunchPlan, status: Mapping[str, object], state: StateDir, *, can_enroll: bool
) -> list[str]:
    """Return the lines that replace `format_next_steps` in a project's folder.

    Args:
        plan: The broker.
        status: The readiness report.
        state: The running Roost's state folder.
        can_enroll: Whether the site accepts devices from other machines.
    """
    roost, at = roost_command(), state.option
    is_external_broker = not plan.argv  # Its devices are unknown here.
    has_devices = _has_enrolled_devices(state) if can_enroll else is_external_broker
    if has_devices:
        purpose, command = "Send this project to the devices:", f"experiment start .{at}"
    elif can_enroll:
        purpose, command = "Invite each device that has data:", f"device invite NAME{at}"
    else:
        purpose = f"To enroll the devices that have data, run `{roost} down{at}`, and then:"
        command = f"up --listen 0.0.0.0{at}"
    adoption = format_model_adoption_hints(status.get("unadopted"), state)
    return [*adoption, "", purpose, f"  {roost} {command}", ""]


def _has_enrolled_devices(state: StateDir) -> bool:
    """Return whether a device has an account, apart from the proplets that `roost up` runs."""
    folder = BrokerFolder(state.broker)
    return any(
        user.role is Role.DEVICE and not folder.paths.settings("services", name).exists()
        for name, user in folder.users().by_name.items()
    )


def _mosquitto_options(plan: BrokerLaunchPlan, settings: BrokerSettings) -> str:
    """Return the connection options for mosquitto's clients, with secrets as shell variables."""
    options = ["-h", settings.host, "-p", str(settings.port)]
    if plan.kind != "embedded":  # An ACL may deny a message, which only MQTT 5 reports.
        options += ["-V", "5"]
    variables = {"-u": "username", "-P": "password"}
    if settings.tls:
        variables |= {"--cafile": "ca_file", "--cert": "cert_file", "--key": "key_file"}
        options += [] if settings.ca_file else ["--tls-use-os-certs"]
    for option, field in variables.items():
        if getattr(settings, field) is not None:
            options += [option, f'"$ROOST_{field.upper()}"']
    return " ".join(options)


def format_phone_status(status: Mapping[str, object], state: StateDir) -> str:
    """Return the message that `roost up --phones` prints once the bridge is running.

    Args:
        status: The readiness report: an invitation, the number of paired phones,
            or an error.
        state: The running Roost's state folder.
    """
    another = f"`{roost_command()} device phone invite{state.option} NAME` invites another phone"
    if "problem" in status:
        return f"No phone was invited: {status['problem']}; see {state.logs}"
    if "known" in status:
        return f"Phones: {status['url']} ({status['known']} paired); {another}"
    return f"{PhoneInvitation.from_json(status).render_qr_codes()}\n{another}\n"


def format_model_adoption_hints(unadopted: object, state: StateDir) -> list[str]:
    """Return instructions for adopting models that this coordinator did not create."""
    roost, at = roost_command(), state.option
    names = unadopted if isinstance(unadopted, list) else []
    if not names:
        return []
    return [
        f"Rounds cannot start from {', '.join(names)}, which this coordinator did not create.",
        "Either it lost its state (`roost site restore` recovers it), or another one created them.",
        "To continue from the newest version:",
        *(f"  {roost} model adopt {name}{at}" for name in names),
    ]


def _first_model_hints(roost: str, proplets: int, at: str) -> list[str]:
    """Return the commands that create a first model and its data."""
    make_model = f"  {roost} model init --arch mlp --layers 64,32,10{at}"
    if not proplets:
        return [f"{_NO_MODEL} yet. To create one for the demo's digits:", make_model]
    return [
        f"{_NO_MODEL} yet, and perhaps no data. To create the digits dataset and a model:",
        f"  {roost} data digits --proplets {proplets}{at}",
        make_model,
    ]


# Names the default model, because others may exist, such as tabular ones.
_NO_MODEL = f"There is no {DEFAULT_MODEL_NAME}"
_START = "Start a round (each round_id can be used only once):"
_START_LATER = "No proplet is online yet. When some are, this starts a round with all of them:"
