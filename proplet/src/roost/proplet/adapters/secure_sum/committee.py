"""A committee member's role in unmasking a secure sum: sign the device list, then reveal shares.

The server retries until it gets a response, so only the replay guard's records are stored.
"""

import queue
import threading
from dataclasses import dataclass, field

from roost.chassis.background import BackgroundComponent
from roost.chassis.effects import Publish
from roost.chassis.errors import ChassisError
from roost.chassis.logs import get_logger
from roost.chassis.ports import AckToken, SessionPort
from roost.chassis.received_message import ReceivedMessage
from roost.proplet.adapters.secure_sum.key_store import SumKeys
from roost.proplet.adapters.secure_sum.plans import UntrustedPlanError, VerifiedPlanCache
from roost.proplet.adapters.secure_sum.replay_guard import ReplayGuard
from roost.protocol.task.secure_sum.sums import AgreeOnSum, OpenSum, SumAgreed, SumOpened
from roost.protocol.task.topics import SUM_AGREE, SUM_AGREED, SUM_OPEN, SUM_OPENED
from roost.sums import keys, masks
from roost.sums.plan import PublishedSumPlan
from roost.wire.refusal import RejectedError


@dataclass
class CommitteeMember(BackgroundComponent):
    """A background service that responds to the sum server's requests.

    Attributes:
        session: The proplet's broker connection.
        proplet_id: This proplet's id.
        keys: This device's secure sum keys.
        replay_guard: The replay guard, which records what was signed and revealed.
        plans: The plans of the sums that include this device.
    """

    session: SessionPort
    proplet_id: str
    keys: SumKeys
    replay_guard: ReplayGuard
    plans: VerifiedPlanCache
    _requests: "queue.SimpleQueue[ReceivedMessage | None]" = field(
        default_factory=queue.SimpleQueue
    )

    def start(self) -> None:
        """Start answering the sum server's requests to sign device lists and reveal shares."""
        threading.Thread(target=self._answer, name="sum-requests", daemon=True).start()
        for row in (SUM_AGREE, SUM_OPEN):
            topic_filter = row.template.format(sum_id="+", proplet_id=self.proplet_id)
            self.session.subscribe(topic_filter, self._on_request, retained=False)

    def stop(self) -> None:
        """Stop answering the sum server's requests to help unmask secure sums."""
        self._requests.put(None)

    def _on_request(self, received: ReceivedMessage, token: AckToken) -> None:
        self.session.ack(token)
        self._requests.put(received)

    def _answer(self) -> None:
        while (request := self._requests.get()) is not None:
            try:
                answer = self._answer_to(request)
            except RejectedError as refused:
                get_logger().warning("message.refused", topic=request.topic, why=str(refused))
            except (ChassisError, OSError) as error:  # the server will retry
                get_logger().warning("sum.unanswered", topic=request.topic, why=str(error))
            else:
                self.session.publish(answer, lambda _problem: None)

    def _answer_to(self, asked: ReceivedMessage) -> Publish:
        if (ids := SUM_AGREE.match(asked.topic)) is not None:
            signed = self._agree(ids["sum_id"], AgreeOnSum.decode(asked.payload))
            return Publish(SUM_AGREED.format(**ids), signed.encode(), durable=False)
        ids = SUM_OPEN.match(asked.topic)
        assert ids is not None  # nothing else is subscribed to
        shares = self._open(ids["sum_id"], OpenSum.decode(asked.payload))
        return Publish(SUM_OPENED.format(**ids), shares.encode(), durable=False)

    def _agree(self, sum_id: str, request: AgreeOnSum) -> SumAgreed:
        """Sign the list of devices in a secure sum, but never two different lists for one plan."""
        try:
            plan = self._plan(sum_id, request.plan)
            problem = plan.find_privacy_error(request.present)
        except UntrustedPlanError as error:
            return SumAgreed(refused=str(error))
        if problem is not None:
            return SumAgreed(refused=problem)
        statement = plan.device_list_statement(request.present)
        if not self.replay_guard.claim(f"agree {request.plan}", statement):
            return SumAgreed(refused="already signed a different device list for this sum")
        return SumAgreed(signature=keys.sign(self.keys.signing, statement).hex())

    def _open(self, sum_id: str, request: OpenSum) -> SumOpened:
        """Reveal this committee member's seed shares, which help unmask a secure sum's total.

        Never reveal other shares for the same plan.
        """
        try:
            plan = self._plan(sum_id, request.plan)
            boxes = [bytes.fromhex(box) for box in request.boxes]
            signatures = {int(n): bytes.fromhex(sig) for n, sig in request.signatures.items()}
            index = plan.indexes[self.proplet_id]
            private_keys = self.keys.private(plan.content.devices[index].agree)
            shares = masks.reveal_shares(
                plan, index, private_keys, request.present, signatures, boxes, request.page
            )
        except (UntrustedPlanError, ValueError) as error:
            return SumOpened(refused=str(error))
        if not self.replay_guard.claim(
            f"open {request.plan}", plan.device_list_statement(request.present) + b"".join(boxes)
        ):
            return SumOpened(refused="already decrypted different shares for this sum")
        return SumOpened(shares=shares.hex(), page=request.page)

    def _plan(self, sum_id: str, digest: str) -> PublishedSumPlan:
        plan = self.plans.get(sum_id)
        if plan.digest.hex() != digest:
            raise UntrustedPlanError("the request's plan digest does not match this device's plan")
        return plan
