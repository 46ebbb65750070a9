"""Gives the node of node.yml hooks in every state, and prints their ids.

fill.py URL_OF_THE_INGEST_PORT URL_OF_THE_ADMIN_PORT
"""

import json
import sys
import time
import urllib.request
from typing import Any

PATIENCE_S = 60

# The outcome in the history that each source's hook must reach.
OUTCOMES = {
    "demo": "delivered",
    "retrying": "retrying",
    "dead": "dead",
    "delayed": "pending",
    "paused": "pending",
    "purged": "purged",
}


def call(method: str, url: str, body: bytes | None = None) -> Any:
    with urllib.request.urlopen(urllib.request.Request(url, body, method=method)) as response:
        return json.load(response)


def main() -> None:
    ingest, admin = sys.argv[1:]
    for source in ("paused", "purged"):
        call("POST", f"{admin}/v1/sinks/pause?source_id={source}")

    ids = {source: call("POST", f"{ingest}/webhooks/{source}", b'{"n": 1}')["id"] for source in OUTCOMES}
    call("POST", f"{admin}/v1/tenants/states/purge?state=pending&source_id=purged")
    call("POST", f"{ingest}/webhooks/held", b'{"n": 1}')

    deadline = time.monotonic() + PATIENCE_S
    for source, outcome in OUTCOMES.items():
        while not call("GET", f"{admin}/v1/history?source_id={source}&outcome={outcome}")["hooks"]:
            if time.monotonic() > deadline:
                sys.exit(f"the hook of the source {source} is not {outcome}")
            time.sleep(0.1)

    print(*ids.values(), call("GET", f"{admin}/v1/quarantine")["entries"][0]["id"])


if __name__ == "__main__":
    main()
