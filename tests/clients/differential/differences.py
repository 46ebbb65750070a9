"""Finds the differences between two plays of a scenario, and compares them with the manual's table."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path

from handlers import Run
from hooks import Hook, Response

HEADING = "## Differences from a direct request"


@dataclass(frozen=True)
class Difference:
    # A header's name in lower case, or else the text of the table's first column.
    subject: str
    # A word of the second column.
    effect: str
    example: str = field(default="", compare=False)

    def covers(self, found: Difference) -> bool:
        return self.effect == found.effect and fnmatchcase(found.subject, self.subject)


@dataclass
class Play:
    """The record of a scenario on one route."""

    sent: list[Hook]
    responses: dict[str, Response | None]
    runs: list[Run]

    def runs_of(self, hook: Hook) -> list[Run]:
        return [run for run in self.runs if run.hook_name == hook.name]


def read_table(page: Path) -> list[Difference]:
    """A row lists either headers, as code, or one other subject. Its effects are separated by commas."""
    section = page.read_text("utf-8").partition(f"\n{HEADING}\n")[2].partition("\n#")[0]
    rows = [line.split("|")[1:] for line in section.splitlines() if line.startswith("|")][2:]
    if not rows:
        raise ValueError(f"{page} has no table under {HEADING!r}")

    listed = []
    for first, effects, *_ in rows:
        subjects = re.findall(r"`(.+?)`", first.lower()) or [first.strip()]
        listed += [Difference(subject, effect.strip()) for subject in subjects for effect in effects.lower().split(",")]
    return listed


def compare_requests(direct: Run, forwarded: Run) -> Iterator[Difference]:
    parts = {
        "The method": "method",
        "The path and query": "target",
        "The HTTP version": "version",
        "The client's address": "client",
        "The body": "body",
    }
    for subject, attribute in parts.items():
        before = getattr(direct, attribute)
        after = getattr(forwarded, attribute)
        if before != after:
            yield Difference(subject, "changed", f"{direct.hook_name}: {before!r:.80} became {after!r:.80}")

    yield from compare_headers(direct, forwarded)


def compare_headers(direct: Run, forwarded: Run) -> Iterator[Difference]:
    direct_names = {name.lower(): name for name, _ in direct.headers}
    forwarded_names = {name.lower(): name for name, _ in forwarded.headers}

    for name in direct_names | forwarded_names:
        example = f"{direct.hook_name}: {direct.values(name)} became {forwarded.values(name)}"
        if name not in direct_names:
            yield Difference(name, "added", example)
        elif name not in forwarded_names:
            yield Difference(name, "removed", example)
        else:
            if direct.values(name) != forwarded.values(name):
                if forwarded.values(name) == [", ".join(direct.values(name))]:
                    yield Difference("A header on several lines", "joined", example)
                else:
                    yield Difference(name, "changed", example)
            if direct_names[name] != forwarded_names[name]:
                yield Difference(name, "respelled", f"{direct_names[name]} became {forwarded_names[name]}")

    direct_order = [name for name in direct_names if name in forwarded_names]
    forwarded_order = [name for name in forwarded_names if name in direct_names]
    if direct_order != forwarded_order:
        yield Difference("The order of the headers", "changed", f"{direct_order} became {forwarded_order}")


def compare_counts(hook: Hook, direct: Play, through_node: Play) -> Iterator[Difference]:
    before = len(direct.runs_of(hook))
    after = len(through_node.runs_of(hook))
    example = f"{hook.name}: {before} requests became {after}"

    if after < before:
        yield Difference(hook.subject, "withheld", example)
    if before == 0 and after > 0:
        yield Difference(hook.subject, "delayed", example)
    if after > max(before, 1):
        yield Difference(hook.subject, "repeated", example)


def find_disorder(play: Play) -> Iterator[Difference]:
    """The provider sends one hook at a time, so on the direct route each run ends before that of the next hook begins."""
    delivered = [hook for hook in play.sent if play.runs_of(hook)]
    for position, older in enumerate(delivered):
        for newer in delivered[position + 1 :]:
            older_runs = play.runs_of(older)
            newer_run = play.runs_of(newer)[0]
            if newer_run.ended < older_runs[-1].began:
                yield Difference(older.subject, "overtaken", f"{older.name} ran after {newer.name}")
            if newer_run.began < older_runs[0].ended and older_runs[0].began < newer_run.ended:
                yield Difference(newer.subject, "concurrent", f"{newer.name} ran during {older.name}")


def compare_plays(direct: Play, through_node: Play, references: dict[str, Run]) -> Iterator[Difference]:
    """`references` has a direct request for each hook that the node has delivered."""
    for hook in through_node.sent:
        yield from compare_counts(hook, direct, through_node)
        for run in through_node.runs_of(hook):
            yield from compare_requests(references[hook.name], run)

        before = direct.responses[hook.name]
        after = through_node.responses[hook.name]
        if before != after:
            yield Difference("The response", "changed", f"{hook.name}: {before} became {after}")

    yield from find_disorder(through_node)
