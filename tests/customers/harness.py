"""A node with one destination, its workers and its customers, all on loopback."""

import hmac
import json
import os
import subprocess
import sys
import threading
import time
from base64 import b64encode
from collections.abc import Callable
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

HOST = "127.0.0.1"
PROVIDERS = ["orders", "billing", "support"]
FREE_PORTS = Path(__file__).parents[2] / "scripts/free_ports.py"


def until[T](what: str, look: Callable[[], T], patience_s: float = 180, step_s: float = 0.1) -> T:
    deadline = time.monotonic() + patience_s
    while not (found := look()):
        assert time.monotonic() < deadline, f"gave up waiting for {what}"
        time.sleep(step_s)
    return found


def request(port: int, method: str, path: str, body: bytes = b"", **headers: str) -> tuple[int, Any]:
    """Returns the status 0 if the node is down."""
    connection = HTTPConnection(HOST, port, timeout=60)
    try:
        connection.request(method, path, body, {name.replace("_", "-"): value for name, value in headers.items()})
        response = connection.getresponse()
        return response.status, json.loads(response.read() or "null")
    except OSError:
        return 0, None
    finally:
        connection.close()


class Server(ThreadingHTTPServer):
    """Passes the headers and the body of each POST to `respond`, which returns the status."""

    request_queue_size = 128

    def __init__(self, respond: Callable[[Any, bytes], int]) -> None:
        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                self.send_response(respond(self.headers, self.rfile.read(int(self.headers["content-length"]))))
                self.send_header("content-length", "0")
                self.end_headers()

            def log_message(self, *_: object) -> None:
                pass

        super().__init__((HOST, 0), Handler)
        self.url = f"http://{HOST}:{self.server_port}/hooks"
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def stop(self) -> None:
        self.shutdown()
        self.server_close()

    def handle_error(self, *_: object) -> None:
        """A killed node resets its connections."""


class Worker:
    """Fails every hook that contains `poison`, and every hook without its own signature."""

    def __init__(self) -> None:
        self.key = os.urandom(24)
        self.lock = threading.Lock()
        self.running = self.peak = self.unsigned = 0
        self.starts: list[float] = []
        self.handled: list[bytes] = []
        self.server = Server(self.respond)

    def definition(self) -> dict[str, Any]:
        return {"url": self.server.url, "secret": "whsec_" + b64encode(self.key).decode()}

    def respond(self, headers: Any, body: bytes) -> int:
        with self.lock:
            self.starts.append(time.monotonic())
            self.running += 1
            self.peak = max(self.peak, self.running)
        time.sleep(0.02)

        signed = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body
        is_signed = b64encode(hmac.digest(self.key, signed, "sha256")).decode() in headers["webhook-signature"]
        with self.lock:
            self.running -= 1
            self.unsigned += not is_signed
            if not is_signed or b"poison" in body:
                return 500
            self.handled.append(body)
        return 200


class Node:
    def __init__(self, directory: Path, config: dict[str, Any]) -> None:
        self.directory = directory
        self.port, self.admin = map(int, subprocess.check_output([FREE_PORTS, "2", str(os.getpid())]).split())
        self.config = {
            "node": {"data_dir": str(directory / "data")},
            "http": {"ip": HOST, "port": self.port},
            "admin": {"ip": HOST, "port": self.admin},
            "egress": {"allow_http": True, "allow": [HOST]},
            "source_store": {"type": "persistent"},
        }
        self.configure(config)
        self.start()

    def configure(self, sections: dict[str, Any]) -> None:
        self.config |= sections
        (self.directory / "ankusa.yml").write_text(json.dumps(self.config))

    def start(self) -> None:
        with (self.directory / "node.log").open("ab") as log:
            self.process = subprocess.Popen([sys.argv[1], "start"], cwd=self.directory, env={}, stdout=log, stderr=log)
        until("the node", lambda: request(self.port, "GET", "/ready")[0] == 200, step_s=0.005)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def ctl(self, *words: str, text: str = "") -> Any:
        command = [sys.argv[1], "ctl", "--json", *words]
        done = subprocess.run(
            command, cwd=self.directory, env={}, input=text, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, f"ctl {' '.join(words)}: {done.stderr}"
        return json.loads(done.stdout)

    def add_customers(self, count: int) -> dict[str, str]:
        """Returns the secret of each new source, by its id."""
        secrets = {}
        for tenant, name in ((f"c{number}", name) for number in range(count) for name in PROVIDERS):
            secret = secrets[f"{tenant}.{name}"] = os.urandom(16).hex()
            source = {
                "name": name,
                "provider": "github",
                "verify": {"secret": secret},
                "sinks": [{"destination": "app"}],
            }
            status, reply = request(self.admin, "POST", f"/v1/tenants/{tenant}/sources", json.dumps(source).encode())
            assert status == 201, reply
        return secrets

    def send(self, source_id: str, secret: str, body: bytes) -> int:
        status, _ = request(
            self.port,
            "POST",
            f"/webhooks/{source_id}",
            body,
            x_github_event="push",
            x_github_delivery=os.urandom(16).hex(),
            x_hub_signature_256="sha256=" + hmac.new(secret.encode(), body, "sha256").hexdigest(),
        )
        return status
