"""Prints the times and the memory of a node with 900 sources, and with 9,000. Each time is the median of five.

python3 tests/customers/scale.py PATH_OF_THE_BINARY
"""

import statistics
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from harness import Node, Worker


def median_ms(action: Callable[[], object], prepare: Callable[[], object] = lambda: None) -> float:
    times = []
    for _ in range(5):
        prepare()
        began = time.monotonic()
        action()
        times.append(1000 * (time.monotonic() - began))
    return statistics.median(times)


def memory_mib(node: Node) -> float:
    lines = Path(f"/proc/{node.process.pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("VmRSS")) / 1024


def measure(node: Node, customers: int) -> dict[str, float]:
    def move_worker() -> None:
        node.configure({"destinations": {"app": Worker().definition()}})

    for source_id, secret in node.add_customers(customers).items():
        node.send(source_id, secret, b"{}")
    return {
        "start, ms": median_ms(node.start, node.kill),
        "memory, MiB": memory_mib(node),
        "reload with a new URL, ms": median_ms(lambda: node.ctl("reload"), move_worker),
        "status, ms": median_ms(lambda: node.ctl("status")),
        "a page of the list, ms": median_ms(lambda: node.ctl("sources", "list")),
        "destinations, ms": median_ms(lambda: node.ctl("sinks", "destinations")),
        "pause, ms": median_ms(
            lambda: node.ctl("sinks", "pause", "--destination", "app"),
            lambda: node.ctl("sinks", "resume", "--destination", "app"),
        ),
        "memory afterwards, MiB": memory_mib(node),
    }


def with_customers(customers: int) -> dict[str, float]:
    with tempfile.TemporaryDirectory() as directory:
        node = Node(Path(directory), {"destinations": {"app": Worker().definition()}})
        try:
            return measure(node, customers)
        finally:
            node.kill()


small, large = with_customers(300), with_customers(3000)
for name, figure in small.items():
    print(f"{name:28}{figure:8.0f}{large[name]:8.0f}{large[name] / figure:8.1f}x")
