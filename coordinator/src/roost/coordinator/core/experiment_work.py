"""The steps that an experiment gives for its next round."""

from dataclasses import replace

from roost.chassis.effects import Effect, Publish
from roost.coordinator.core import work
from roost.coordinator.core.changes import Changes
from roost.coordinator.core.experiment_lifecycle import Judged, current_start
from roost.protocol.round.messages import RoundStart
from roost.protocol.round.speeds import name_of, steps_for
from roost.protocol.round.topics import ROUND_START


def with_steps(changes: Changes, judged: Judged) -> Judged:
    """Give steps to the participants of a round that is ordered, if its work is to fit.

    The experiment keeps them: its start stays the same, whatever is learned until it is repeated.
    """
    after, effects = judged
    made: list[Effect] = list(effects)
    for place, effect in enumerate(effects):
        if isinstance(effect, Publish) and effect.topic == ROUND_START.template:
            start = RoundStart.decode(effect.payload)
            if start.work_s is not None:
                known = work.known(changes, name_of(start))
                after = replace(after, steps=steps_for(start.participants, known, start.work_s))
                made[place] = replace(effect, payload=current_start(after))
    return after, tuple(made)
