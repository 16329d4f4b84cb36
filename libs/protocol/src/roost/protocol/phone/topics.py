"""The topics of the phone protocol. Its topic strings are defined only here."""

from typing import Final

from roost.protocol.phone.messages import (
    BridgeCard,
    InvitePhone,
    PhoneAnswer,
    PhoneAsk,
    PhoneAsleep,
    PhoneOrder,
    PhoneReport,
    PhonesState,
    PhoneState,
    RevokePhone,
)
from roost.wire.ids import ID_PATTERN
from roost.wire.topic import OBSERVER, Topic

OPERATOR, BRIDGE, PHONE = "operator", "bridge", "phone"

STATE: Final = Topic(
    "ios/{device}/up/state",
    PhoneState,
    (PHONE,),
    (BRIDGE,),
    about="A phone's state, sent every 10 s while it is awake and on every change.",
)
REPORT: Final = Topic(
    "ios/{device}/up/report",
    PhoneReport,
    (PHONE,),
    (BRIDGE,),
    about="Status of the assigned attempt.",
)
ASLEEP: Final = Topic(
    "ios/{device}/up/asleep",
    PhoneAsleep,
    (PHONE,),
    (BRIDGE,),
    about="The phone is disconnecting; also its last will, delayed by 15 s.",
)
ORDER: Final = Topic(
    "ios/{device}/down/order",
    PhoneOrder,
    (BRIDGE,),
    (PHONE,),
    about="The phone's complete current assignment.",
)
ASK: Final = Topic(
    "ios/{device}/down/ask",
    PhoneAsk,
    (BRIDGE,),
    (PHONE,),
    about="Request to help unmask a secure sum.",
)
ANSWER: Final = Topic(
    "ios/{device}/up/answer",
    PhoneAnswer,
    (PHONE,),
    (BRIDGE,),
    about="A phone's response to a secure sum request.",
)
INVITE: Final = Topic(
    "phones/invite",
    InvitePhone,
    (OPERATOR,),
    (BRIDGE,),
    about="Allow the holder of a token to pair once as a device.",
)
REVOKE: Final = Topic(
    "phones/{device}/revoke",
    RevokePhone,
    (OPERATOR,),
    (BRIDGE,),
    about="Unpair a phone; the payload may be empty.",
)
PHONES: Final = Topic(
    "phones/state",
    PhonesState,
    (BRIDGE,),
    (OBSERVER,),
    retained=True,
    about="All phones of the bridge, and open invitations.",
)
CARD: Final = Topic(
    "phones/bridge",
    BridgeCard,
    (BRIDGE,),
    (OBSERVER,),
    retained=True,
    about="The bridge's status and URL; also its last will.",
)

OWNTRACKS: Final = Topic(
    "owntracks/{user}/{device}",
    None,
    ("owntracks",),
    (BRIDGE,),
    retained=True,
    about="Phone readings from the OwnTracks app, which defines this topic; not listed in the "
    "topic tables.",
    patterns=(("user", ID_PATTERN), ("device", ID_PATTERN)),
)

TOPICS: Final = (STATE, REPORT, ASLEEP, ORDER, ASK, ANSWER, INVITE, REVOKE, PHONES, CARD)
