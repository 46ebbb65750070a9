"""Compares what a handler receives directly and behind a node. Fails unless the manual's table lists exactly the differences.

main.py BINARY PAGE PORT PORT PORT
"""

import signal
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path

import app_scenarios
import apps
import scenarios
from differences import Difference, Play, compare_plays, read_table
from handlers import Handler, PhpUnderApache, Recorder, Webhook
from routes import Ports, Route, ThroughNode


@dataclass
class Bench:
    binary: str
    ports: Ports
    work: Path
    # The handler's path, up to the provider's name.
    prefix: str = "/in/"

    def new_directory(self) -> Path:
        directory = Path(tempfile.mkdtemp(dir=self.work))
        directory.chmod(0o755)
        return directory

    def compare[AnyHandler: Handler](
        self, new_handler: Callable[[Path, int], AnyHandler], scenario: Callable[[Route, AnyHandler], None]
    ) -> list[Difference]:
        title = f"{scenario.__name__} with {new_handler.__name__}"
        print(title, flush=True)

        def play(route: Route, steps: Callable[[Route, AnyHandler], None]) -> Play:
            handler = new_handler(self.new_directory(), self.ports.handler)
            try:
                handler.start()
                steps(route, handler)
            finally:
                handler.stop()
            return Play(route.sent, route.responses, handler.runs())

        direct = play(Route(self.ports.handler, self.prefix), scenario)
        if not direct.runs:
            raise RuntimeError("the handler accepts no hook even without the node")

        with ExitStack() as cleanup:
            route = ThroughNode(self.binary, self.new_directory(), self.ports, self.prefix)
            cleanup.callback(route.node.kill)
            route.start()
            through_node = play(route, scenario)

        # The direct play is no reference for the requests: it lacks the hooks of an outage, and was signed at another time.
        def send_again(route: Route, _handler: Handler) -> None:
            for hook in through_node.sent:
                if through_node.runs_of(hook):
                    route.send(hook)

        references = {run.hook_name: run for run in play(Route(self.ports.handler, self.prefix), send_again).runs}
        differences = compare_plays(direct, through_node, references)
        return [replace(difference, example=f"{title}, {difference.example}") for difference in differences]


def find_differences(bench: Bench) -> list[Difference]:
    found = []
    handlers: list[Callable[[Path, int], Handler]] = [Recorder, Webhook, PhpUnderApache]
    for handler in handlers:
        found += bench.compare(handler, scenarios.usual_requests)
        found += bench.compare(handler, scenarios.short_outage)

    # Only the recorder shows any bytes, and can fail or wait on command.
    for scenario in [
        scenarios.unusual_requests,
        scenarios.other_providers,
        scenarios.backlog,
        scenarios.slow_handler,
        scenarios.failures,
        scenarios.crash,
    ]:
        found += bench.compare(Recorder, scenario)

    # An application that builds its own URLs is served at its public path.
    bench = replace(bench, prefix="/webhooks/")
    found += bench.compare(apps.Django, app_scenarios.public_host)
    found += bench.compare(apps.Bolt, app_scenarios.messages)
    found += bench.compare(apps.Bolt, app_scenarios.commands)
    found += bench.compare(apps.StreamingFlask, app_scenarios.streamed_response)
    found += bench.compare(apps.PhoneMenu, app_scenarios.calls)
    return list(dict.fromkeys(found))


def print_newest_logs(work: Path) -> None:
    for log in sorted(work.glob("*/*.log"), key=lambda log: log.stat().st_mtime)[-2:]:
        print(f"== {log.name}", *log.read_text(errors="replace").splitlines()[-30:], sep="\n")


def main() -> None:
    binary, page, *ports = sys.argv[1:]
    listed = read_table(Path(page))
    apps.forbid_other_hosts()

    # The servers are stopped while the stack unwinds.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    with tempfile.TemporaryDirectory() as directory:
        work = Path(directory)
        work.chmod(0o755)
        try:
            found = find_differences(Bench(binary, Ports(*map(int, ports)), work))
        except Exception:
            print_newest_logs(work)
            raise

    problems = []
    for difference in found:
        if not any(row.covers(difference) for row in listed):
            problems.append(f"not in the table: {difference.subject}, {difference.effect} ({difference.example})")
    for row in listed:
        if not any(row.covers(difference) for difference in found):
            problems.append(f"in the table, but did not occur: {row.subject}, {row.effect}")

    if problems:
        sys.exit("\n".join(problems))
    print(f"differential: exactly the {len(listed)} listed differences occurred")


if __name__ == "__main__":
    main()
