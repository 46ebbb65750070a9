"""Stops a node, sends hooks to its repository, organization and app webhooks, and starts it again. See run.sh."""

import json
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from fake import APP_ID, SECRET, GitHub, Webhook

ANKUSA, DESCRIPTION, PORT = sys.argv[1:]


class Node:
    """A node without the role dispatch, so that every hook stays in its store."""

    def __init__(self, directory: str, github: GitHub, catch_up: dict[str, dict[str, Any]]) -> None:
        self.config, self.data, self.github = Path(directory, "ankusa.yml"), Path(directory, "data"), github
        source = {"verify": {"type": "github", "secret": SECRET}, "dedupe": "github", "sinks": [{"type": "log"}]}
        self.settings: Any = {
            "node": {"data_dir": str(self.data), "roles": ["edge"]},
            "http": {"ip": "127.0.0.1", "port": github.node_port},
            "admin": {"enabled": False, "gauge_interval_ms": 100},
            "egress": {"allow_http": True, "allow": ["127.0.0.1"]},
            "log": {"level": "error"},
            "sources": {
                name: {**source, "catch_up": {"type": "github", "api_url": github.url, **keys}}
                for name, keys in catch_up.items()
            },
        }

    def ctl(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [ANKUSA, "ctl", "--config", str(self.config), *arguments]
        return subprocess.run(command, check=False, capture_output=True, text=True)

    def json(self, *arguments: str) -> Any:
        result = self.ctl("--json", *arguments)
        assert result.returncode == 0, result
        return json.loads(result.stdout)

    def until(self, what: str, holds: Callable[[], bool]) -> None:
        for _ in range(600):
            assert not self.github.faults, self.github.faults
            if holds():
                return
            time.sleep(0.1)
        sys.exit(f"timed out before {what}:\n{self.ctl('catch-up').stdout}")

    def stored(self, source: str) -> int:
        return sum(hook["source_id"] == source for hook in self.json("hooks")["hooks"])

    def attention(self) -> list[str]:
        return [item["kind"] for item in self.json("status")["attention"]["items"]]

    @contextmanager
    def running(self) -> Iterator[None]:
        self.config.write_text(json.dumps(self.settings))
        with subprocess.Popen([ANKUSA, "start", "--config", str(self.config)]) as process:
            try:
                self.until("the node is ready", lambda: self.ctl("ready").returncode == 0)
                self.until("each source has been listed", self.has_listed)
                yield
            finally:
                process.terminate()

    def has_listed(self) -> bool:
        return [source["state"] for source in self.json("catch-up")["sources"]] == ["ok"] * 3


def outage(node: Node, github: GitHub) -> None:
    webhooks = list(github.webhooks.values())
    with node.running():
        for webhook in webhooks:
            github.deliver(webhook)
    for webhook in webhooks * 2:
        github.deliver(webhook)
    with node.running():
        node.until("every hook is stored", lambda: all(node.stored(it.source) == 3 for it in webhooks))
        metric = 'ankusa_catch_up_requests_total{instance="default",source_id="app"} 2'
        node.until("the requests are counted", lambda: metric in node.ctl("metrics").stdout)
    assert all(sum(it["redelivery"] for it in webhook.deliveries) == 2 for webhook in webhooks)


def lost_volume(node: Node, webhook: Webhook) -> None:
    """Without a backup, only the operator knows that accepted hooks were lost."""
    shutil.rmtree(node.data)
    with node.running():
        command = ["catch-up", webhook.source, "--since", "1h", "--include-accepted"]
        listed = {hook["guid"] for hook in node.json(*command, "--dry-run")["hooks"]}
        assert listed == {it["guid"] for it in webhook.deliveries} and node.stored(webhook.source) == 0
        assert node.json(*command)["total"] == 3
        node.until("the lost hooks are stored", lambda: node.stored(webhook.source) == 3)
        assert "source.catch_up" in node.ctl("audit").stdout

        webhook.token = "a-new-token"
        assert "Bad credentials" in node.ctl("catch-up", webhook.source).stderr
        node.until("the token is reported", lambda: "catch_up_denied" in node.attention())
        node.settings["sources"][webhook.source]["catch_up"]["token"] = webhook.token
        node.config.write_text(json.dumps(node.settings))
        node.json("reload")
        node.until("the new token is used", lambda: "catch_up_denied" not in node.attention() and node.has_listed())


def main() -> None:
    port = int(PORT)
    key = rsa.generate_private_key(65537, 2048)
    # GitHub issues keys in PKCS#1.
    pem = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption()
    )
    catch_up: dict[str, dict[str, Any]] = {
        "app": {"app_id": APP_ID, "private_key": pem.decode()},
        "organization": {"hook": "orgs/acme/hooks/2", "token": "the-token-of-an-owner"},
        "repository": {"hook": "repos/acme/shop/hooks/1", "token": "the-token-of-an-admin"},
    }
    github = GitHub(json.loads(Path(DESCRIPTION).read_bytes()), port, key.public_key())
    for name, keys in catch_up.items():
        github.webhooks["/" + keys.get("hook", "app/hook")] = Webhook(name, keys.get("token"))
    threading.Thread(target=github.serve_forever, daemon=True).start()
    with tempfile.TemporaryDirectory() as directory:
        node = Node(directory, github, catch_up)
        outage(node, github)
        lost_volume(node, github.webhooks["/repos/acme/shop/hooks/1"])
    print("catch-up recovered the hooks of a repository, an organization and an app")


main()
