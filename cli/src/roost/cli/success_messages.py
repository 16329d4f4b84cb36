"""The messages with which commands report success."""

from roost.site.reporting import SuccessMessage

# Rounds and experiments.
ROUND = SuccessMessage(
    "round {round} completed: {model} from {updates} over {samples} samples in {seconds:.1f} s"
)
EXPERIMENT = SuccessMessage("experiment {name}: completed, {done} of {rounds} rounds")

# Tasks, services and programs.
TASK_ON_ALL = SuccessMessage("task {task} succeeded on {where}")
TASK_ON_SOME = SuccessMessage("{succeeded} of {proplets} proplets succeeded")
TASK_ON_DEVICE = SuccessMessage("done")
UPDATED = SuccessMessage("updated: {devices} of {devices} devices have the new version")
GUEST_RUN = SuccessMessage("succeeded")
KAFKA_TASK = SuccessMessage("{task}: done")

# Verifying and restoring.
ROUND_VERIFIED = SuccessMessage(
    "{model} is the result of applying {strategy} to these updates on {base}, bit for bit: {digest}"
)
SIGNED = SuccessMessage("{image} is signed by {key}")
RESTORED = SuccessMessage("{folder} was restored to its state at {at:%Y-%m-%d %H:%M} UTC")
