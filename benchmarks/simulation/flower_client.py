"""The benchmark's task as a Flower client, which caches its data between rounds."""

from functools import cache

from fashion_task import ALPHA, create_model, load, train
from flwr.app import ArrayRecord, Context, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp
from roost.train.datasets.partitioning import dirichlet_partition
from torch.utils.data import TensorDataset

app = ClientApp()
load = cache(load)


@cache
def partition(index: int, total: int) -> TensorDataset:
    """Return the same rows as `fl.shard`."""
    (x, y), _ = load("train"), load("t10k")
    return dirichlet_partition(TensorDataset(x, y), y, ALPHA, index + 1, total)


@app.train()
def fit(message: Message, context: Context) -> Message:
    """Train the round's model."""
    config, model = context.node_config, create_model()
    rows = partition(int(config["partition-id"]), int(config["num-partitions"]))
    model.load_state_dict(message.content["arrays"].to_torch_state_dict())
    train(model, rows)
    metrics = MetricRecord({"num-examples": len(rows)})
    content = RecordDict({"arrays": ArrayRecord(model.state_dict()), "metrics": metrics})
    return Message(content, reply_to=message)
