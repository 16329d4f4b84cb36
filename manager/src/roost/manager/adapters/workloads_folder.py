"""Effects that read and apply workload bindings."""

from collections.abc import Callable

from roost.manager.binding_layers import BindingLayers
from roost.manager.bindings import Bindings, InvalidBindingsError
from roost.manager.core.effects import ApplyBindings, ReadBindings
from roost.manager.core.events import BindingsApplied, BindingsRead, BindingsRefused
from roost.manager.ports import ForwarderPort, LaunchSubscriptionsPort


class WorkloadsFolder:
    """The most recently read workload bindings, and the MQTT subscriptions that they need."""

    def __init__(
        self,
        layers: BindingLayers,
        bindings: Bindings,
        launches: LaunchSubscriptionsPort,
        forwards: ForwarderPort,
        clock: Callable[[], float],
    ) -> None:
        """Start with the bindings loaded at process startup."""
        self._layers, self._latest = layers, bindings
        self._launches, self._forwards, self._clock = launches, forwards, clock

    def read(self, effect: ReadBindings) -> tuple[BindingsRead | BindingsRefused]:
        """Reload the workload binding files from their folders."""
        try:
            bindings = self._layers.load()
            bindings.reject_typos()
        except InvalidBindingsError as error:
            return (BindingsRefused(self._clock(), str(error), effect.reload_id),)
        self._latest = bindings
        return (BindingsRead(self._clock(), self._latest, effect.reload_id, self._layers.paths),)

    def apply(self, effect: ApplyBindings) -> tuple[BindingsApplied]:
        """Update the MQTT subscriptions to match the most recently read workload bindings.

        An effect left pending by an earlier process also uses the current bindings.
        """
        latest = self._latest
        topics = [rule.topic for rule in latest.launches]
        launch_problem = self._launches.apply(
            topics, effect.launches_gone, latest.every_message_topics
        )
        pairs = [(rule.source, rule.to) for rule in latest.forwards]
        problem = self._forwards.apply(pairs, effect.forwards_gone) or launch_problem
        return (BindingsApplied(self._clock(), effect.reload_id, problem),)
