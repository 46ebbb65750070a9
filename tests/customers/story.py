"""300 customers with three sources each share one worker, which goes down, moves and is paused, while hooks keep coming.

python3 tests/customers/story.py PATH_OF_THE_BINARY
"""

import json
import os
import random
import shutil
import tempfile
import threading
import time
from pathlib import Path

from harness import Node, Server, Worker, until

CONCURRENCY, RATE = 8, 150
POISONED, ROTATING = "c7.orders", "c11.billing"


class Providers:
    """Send hooks to random sources, and remember the good ones that the node has acknowledged."""

    def __init__(self, node: Node, secrets: dict[str, str]) -> None:
        self.node, self.secrets = node, secrets
        self.acknowledged: set[bytes] = set()
        self.rejected: list[str] = []
        self.sending = threading.Lock()
        threading.Thread(target=self.run, daemon=True).start()

    def run(self) -> None:
        chance = random.Random(1)
        while True:
            source_id = chance.choices([POISONED, ROTATING, chance.choice(list(self.secrets))], [1, 1, 18])[0]
            body = json.dumps({"poison" if source_id == POISONED else "good": os.urandom(8).hex()}).encode()
            with self.sending:
                status = self.node.send(source_id, self.secrets[source_id], body)
                if status in (200, 201) and source_id != POISONED:
                    self.acknowledged.add(body)
                elif status not in (0, 200, 201, 503):
                    self.rejected.append(f"{source_id}: {status}")
            time.sleep(0.015)

    def send_more(self, count: int) -> None:
        wanted = len(self.acknowledged) + count
        until(f"{count} more hooks", lambda: len(self.acknowledged) >= wanted)

    def until_delivered(self, *workers: Worker) -> None:
        expected = self.acknowledged.copy()
        until("the deliveries", lambda: expected <= {body for worker in workers for body in worker.handled})


def destination(worker: Worker) -> dict[str, object]:
    limits = {"concurrency": CONCURRENCY, "rate_limit": {"rate": RATE}}
    return {"destinations": {"app": worker.definition() | limits}}


def rotate_secret(node: Node, providers: Providers) -> None:
    new = os.urandom(16).hex()
    patch = ["sources", "patch", *ROTATING.split("."), "-"]
    node.ctl(*patch, text=json.dumps({"verify": {"secret": [new, "[REDACTED]"]}}))
    providers.send_more(100)
    with providers.sending:
        providers.secrets[ROTATING] = new
    node.ctl(*patch, text=json.dumps({"verify": {"secret": new}}))


def pause_across_a_kill(node: Node, providers: Providers, worker: Worker) -> None:
    node.ctl("sinks", "pause", "--destination", "app")
    providers.send_more(100)
    requests = len(worker.starts)
    node.kill()
    node.start()
    providers.send_more(600)
    assert len(worker.starts) == requests, "the paused worker got a request"


def restore(node: Node, providers: Providers) -> None:
    """Loses the disk, but no hook, because none arrives after the backup."""
    with providers.sending:
        node.ctl("backup", "now")
        node.kill()
        shutil.rmtree(node.directory / "data")
        node.start()


def check_limits(worker: Worker) -> None:
    assert worker.peak <= CONCURRENCY, f"{worker.peak} requests at a time"
    assert worker.unsigned == 0, f"{worker.unsigned} requests had another signature"

    # The margin covers the burst, and the delays of this process.
    hooks = 5 * RATE
    shortest_s = min((last - first for first, last in zip(worker.starts, worker.starts[hooks:])), default=5)
    assert shortest_s > 4, f"{hooks} requests came within {shortest_s:.1f} s"


def run_story(node: Node, old: Worker, messages: list[dict[str, str]]) -> None:
    def about_outage() -> list[str]:
        return [message["event"] for message in messages if message["thing"] == "the destination app"]

    providers = Providers(node, node.add_customers(300))
    providers.send_more(500)
    providers.until_delivered(old)

    old.server.stop()
    rotate_secret(node, providers)
    until("the message about the outage", about_outage)
    providers.send_more(1000)

    new = Worker()
    node.configure(destination(new))
    node.ctl("reload")
    providers.until_delivered(old, new)
    until("the message about its end", lambda: "resolved" in about_outage())
    assert about_outage() == ["critical", "resolved"], messages
    handled = old.handled + new.handled
    assert len(handled) == len(set(handled)), "a hook was handled twice"

    pause_across_a_kill(node, providers, new)
    restore(node, providers)
    assert node.ctl("sinks", "destinations")["destinations"][0]["state"] == "paused"
    node.ctl("sinks", "resume", "--destination", "app")
    providers.send_more(200)
    providers.until_delivered(old, new)

    assert not providers.rejected, providers.rejected
    check_limits(old)
    check_limits(new)
    print(
        f"{len(providers.acknowledged)} hooks arrived. Messages:",
        *(f"{it['event']}: {it['thing']}." for it in messages),
    )


def main() -> None:
    messages: list[dict[str, str]] = []
    pager = Server(lambda _, body: messages.append(json.loads(body)) or 200)
    worker = Worker()
    with tempfile.TemporaryDirectory() as directory:
        backups = Path(directory, "backups")
        backups.mkdir()
        config = {
            "health": {"late_after_ms": 10_000, "notify": [{"url": pager.url, "min_severity": "critical"}]},
            "backup": {"store": {"type": "local", "local": {"root": str(backups)}}},
        }
        node = Node(Path(directory), config | destination(worker))
        try:
            run_story(node, worker, messages)
        except AssertionError:
            print(*Path(directory, "node.log").read_text().splitlines()[-30:], sep="\n")
            raise
        finally:
            node.kill()


main()
