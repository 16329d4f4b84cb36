"""The known weaknesses of cluster brokers, which setup and the doctor both report."""

RMQTT_WILL_WARNING = (
    "RMQTT 0.24 does not check last wills against permissions, so every user and device can "
    "publish to any topic. Enroll only devices that you trust"
)
