"""A Flower client of the synthetic model."""

from flwr.app import ArrayRecord, Context, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp
from synthetic import train

app = ClientApp()


@app.train()
def run_round(message: Message, context: Context) -> Message:
    """Add this device's step to the round's model."""
    tensors = message.content["arrays"].to_numpy_ndarrays()
    train(tensors, context.node_config["partition-id"] + 1)
    content = {"arrays": ArrayRecord(tensors), "metrics": MetricRecord({"num-examples": 1})}
    return Message(RecordDict(content), reply_to=message)
