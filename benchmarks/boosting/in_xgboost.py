"""A fit in XGBoost's federated mode: `in_xgboost.py TREES TABLE...`, with one worker per table.

Its server listens on all interfaces, so run it only in a separate network namespace.
"""

import multiprocessing
import socket
import sys

import numpy as np
import xgboost
import xgboost.federated

PORT = 9091
SETTINGS = {"max_depth": 7, "eta": 0.12, "max_bin": 170, "nthread": 1}


def train(rank: int, trees: int, tables: list[str]) -> None:
    """Train as one worker. The last column of its table is the label."""
    rows = np.loadtxt(tables[rank], delimiter=",", skiprows=1)
    with xgboost.collective.CommunicatorContext(
        dmlc_communicator="federated",
        federated_server_address=f"127.0.0.1:{PORT}",
        federated_world_size=len(tables),
        federated_rank=rank,
    ):
        xgboost.train(SETTINGS, xgboost.DMatrix(rows[:, :-1], rows[:, -1], nthread=1), trees)


def main(trees: int, tables: list[str]) -> int:
    """Run the server and the workers, and return the exit code."""
    if [name for _, name in socket.if_nameindex()] != ["lo"]:
        sys.exit("run this script in a network namespace that has only a loopback interface")
    processes = multiprocessing.get_context("fork")
    server = processes.Process(
        target=xgboost.federated.run_federated_server, args=(len(tables), PORT)
    )
    server.start()
    workers = [
        processes.Process(target=train, args=(rank, trees, tables)) for rank in range(len(tables))
    ]
    for worker in workers:
        worker.start()
    for worker in workers:
        worker.join()
    server.terminate()
    server.join()
    return int(any(worker.exitcode for worker in workers))


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1]), sys.argv[2:]))
