"""Full fine-tuning of a language model on Python's built-in documentation.

Arguments: the checkpoint's directory. With more directories, the script instead prints the
held-out loss, the data type and the checksum of each.
"""

import json
import sys
from pydoc_data.topics import topics

import roost.train as fl
import torch
from checksum import checksum
from transformers import AutoModelForCausalLM, AutoTokenizer

TOKENS, STEPS, HELD_OUT = 32, 2, 8
CHECKSUM_STRIDE = 101

tokenizer = AutoTokenizer.from_pretrained(sys.argv[1])
ids = tokenizer(topics["specialnames"][:30_000], return_tensors="pt", verbose=False).input_ids[0]
rows = ids[: len(ids) // TOKENS * TOKENS].view(-1, TOKENS)
rows = rows[torch.randperm(len(rows), generator=torch.Generator().manual_seed(0))]
test_rows, train_rows = rows[:HELD_OUT], rows[HELD_OUT:]


def model_checksum(module: torch.nn.Module) -> int:
    """Return the checksum of a sample of each tensor, which adds little to a round's time."""
    samples = (tensor.detach().flatten()[::CHECKSUM_STRIDE] for tensor in module.parameters())
    return checksum(sample.float().numpy() for sample in samples)


def evaluate(directory: str) -> dict[str, float | str]:
    """Return a checkpoint's held-out loss, computed in float32, its data type and its checksum."""
    loaded, report = AutoModelForCausalLM.from_pretrained(
        directory, dtype="auto", output_loading_info=True
    )
    assert not any(report.values()), report
    stored = {"dtype": str(loaded.dtype), "checksum": model_checksum(loaded)}
    with torch.no_grad():
        return {"loss": loaded.float()(test_rows, labels=test_rows).loss.item(), **stored}


if sys.argv[2:]:
    print(json.dumps([evaluate(directory) for directory in sys.argv[1:]]))
    sys.exit()

model = AutoModelForCausalLM.from_pretrained(sys.argv[1], dtype="auto")
with fl.round(model, samples=STEPS):
    fl.log(base_checksum=model_checksum(model))
    model.train()
    optimizer = torch.optim.SGD(model.parameters(), lr=0.01)
    for _ in range(STEPS):
        batch = train_rows[torch.randint(len(train_rows), (1,))]
        loss = model(batch, labels=batch).loss
        loss.backward()
        torch.nn.utils.clip_grad_norm_(model.parameters(), 5.0)
        optimizer.step()
        optimizer.zero_grad()
        fl.log(loss=loss)
