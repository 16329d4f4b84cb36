"""Compare a training step of the guest's graph engine with one of PyTorch."""

import json
import os
import subprocess
import sys
import time
from dataclasses import replace

import torch
from roost.modeling.torch_graph.converter import convert_module

from benchmarks.networks.models import Workload, workloads
from scripts.graph_driver import Case, WasmDriver
from scripts.guest_build import ROOT

METHOD = (
    "CPU time of one SGD step on one thread, best of five measurements. The graph engine is "
    "compiled with the guest's flags and runs in Wasmtime, without the guest's data loading. "
    "Phones and single-board computers have 128-bit vectors, so the target applies to PyTorch "
    "limited to SSE4; unrestricted PyTorch is shown for comparison."
)
TARGET = 1.5
REPEATS = 5
LIMITED = {
    "ATEN_CPU_CAPABILITY": "default",
    "ONEDNN_MAX_CPU_ISA": "SSE41",
    "MKL_ENABLE_INSTRUCTIONS": "SSE4_2",
}


def steps_per_measurement(workload: Workload) -> int:
    """Return enough steps for the clock to resolve."""
    return 100 if workload.loss == "mse" else 2


def pytorch_seconds(workload: Workload) -> float:
    """Return the CPU time of one step in this process's PyTorch."""
    optimizer = torch.optim.SGD(workload.model.parameters(), lr=0.01)
    steps, times = steps_per_measurement(workload), []
    for _ in range(REPEATS):
        start = time.process_time()
        for _ in range(steps):
            optimizer.zero_grad()
            torch.autograd.backward(workload.compute_loss())
            optimizer.step()
        times.append((time.process_time() - start) / steps)
    return min(times)


def measure_pytorch(settings: dict[str, str]) -> dict[str, float]:
    """Time all workloads in a new process, because PyTorch reads `settings` at import."""
    command = [sys.executable, "-m", "benchmarks.networks.run", "--pytorch"]
    environment = {**os.environ, "OMP_NUM_THREADS": "1", "MKL_NUM_THREADS": "1", **settings}
    return dict(json.loads(subprocess.check_output(command, cwd=ROOT, env=environment)))


def engine_seconds(driver: WasmDriver, workload: Workload) -> float:
    """Return the CPU time of one step in the engine, without start-up."""
    converted = convert_module(workload.model, workload.inputs, workload.loss)
    short = Case(
        converted.graph, converted.tensors, workload.inputs.numpy(), workload.targets.numpy()
    )
    steps = 2 * steps_per_measurement(workload)
    long = replace(short, steps=1 + steps)
    first, second = (min(driver.run(c).cpu_seconds for _ in range(REPEATS)) for c in (short, long))
    return (second - first) / steps


def measure() -> list[dict[str, object]]:
    """Return two rows per model: one for limited PyTorch, and one for unrestricted PyTorch."""
    driver = WasmDriver()
    engine = {name: engine_seconds(driver, workload) for name, workload in workloads().items()}
    peers = [
        ("PyTorch, 128-bit SIMD", measure_pytorch(LIMITED), TARGET),
        ("PyTorch, unrestricted", measure_pytorch({}), None),
    ]
    return [
        {
            "row": name,
            "value": seconds * 1000,
            "unit": "CPU ms",
            "peer": peer,
            "peer_value": times[name] * 1000,
            "ratio": seconds / times[name],
            "budget": target or "–",
            "met": target is None or seconds <= target * times[name],
        }
        for name, seconds in engine.items()
        for peer, times, target in peers
    ]


if __name__ == "__main__":
    if sys.argv[1:] == ["--pytorch"]:
        print(json.dumps({name: pytorch_seconds(each) for name, each in workloads().items()}))
    else:
        print(json.dumps(measure(), indent=2))
