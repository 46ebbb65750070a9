"""Compares the node's filters with jq and its templates with Jinja2. See run.sh."""

import json
import random
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

import jinja2

ANKUSA, EXAMPLES, SEED = sys.argv[1:]
ROUNDS, FILTERS_PER_ROUND = 4, 16

# A hook is its event type and its payload.
Hook = tuple[str, Any]
Steps = tuple[str | int, ...]

JQ_PRELUDE = """
def text: if type == "null" or type == "object" or type == "array" then null
  else tostring end;
def walk_to($path): if $path == [] then . elif $path[0] == null
  then arrays[] | walk_to($path[1:])
  else (try getpath($path[:1]) catch null) | walk_to($path[1:]) end;
def at($path): [.payload | walk_to($path) | text | values];
def number: if . != null and test("\\\\A[-+]?[0-9]+([.][0-9]+)?([eE][-+]?[0-9]+)?\\\\z")
  then tonumber else null end;
"""
# Each is applied to the list of a field's values.
JQ_TESTS = {
    "eq": "any(. == {})",
    "neq": "all(. != {})",
    "in": "any(IN({}[]))",
    "not_in": "any(IN({}[])) | not",
    "prefix": "any(startswith({}))",
    "suffix": "any(endswith({}))",
    "exists": "(. != []) == {}",
    "contains": "any(contains({}))",
    "glob": "any(test({}))",
    "matches": "any(test({}))",
    "gt": "any(number | . != null and . > {})",
    "gte": "any(number | . != null and . >= {})",
    "lt": "any(number | . != null and . < {})",
    "lte": "any(number | . != null and . <= {})",
}

JSON, TEXT, HTML = "application/json", "text/plain", "text/html"
FORM = "application/x-www-form-urlencoded"
TEMPLATES = [
    (JSON, '{"text": {{ json.sender.login ~ " sent " ~ event_type }}}'),
    (JSON, "{{ json }}"),
    (JSON, '{{ {"a": json.action | default(none), "n": [json | length * 2]} }}'),
    (JSON, "{{ json.issue.body or json.issue.title }}"),
    (JSON, "{{ json.repository | dictsort | map(attribute=0) | list }}"),
    (
        JSON,
        (
            "[{% for c in json.commits %}{{ c.message.x | default(c.id[:7]) }}"
            "{% if not loop.last %},{% endif %}{% endfor %}]"
        ),
    ),
    (TEXT, "{% for k in json if k != 'sender' %}{{ loop.index }}={{ k }} {% endfor %}"),
    (
        TEXT,
        (
            "{% set id = json.sender.id %}{% if id is odd %}{{ id // 2 }}"
            "{% elif id > 9999 %}{{ '%09d' | format(id) }}{% else %}-{% endif %}"
        ),
    ),
    (TEXT, "{{ json.repository.full_name | replace('/', ' ') | upper | trim }}"),
    (TEXT, "{{ json | sort | join(', ') }}{{ '!' if json.organization is defined }}"),
    (
        JSON,
        (
            "{{ json.issue.labels | rejectattr('name', 'eq', 'wontfix')"
            " | selectattr('default') | map(attribute='name') | list }}"
        ),
    ),
    (
        TEXT,
        (
            "{% set m %}{% for c in json.commits %}{{ c.id }} {% endfor %}{% endset %}"
            "{{ m[:50] }}{{ json.repository.created_at | date('%a %-d %b %Y, %H:%M') }}"
        ),
    ),
    (JSON, "{{ json.comment.fields | default('[1, {}]') | fromjson }}"),
    (HTML, '<a href="{{ json.sender.events_url }}">{{ json.comment.body }}</a>'),
    (FORM, "user={{ json.sender.login }}&text={{ json.comment.body }}"),
]


def check_config(hooks: list[Hook], sinks: list[Any]) -> list[Any]:
    """Returns the node's report on each hook."""
    source = {"event_type": "github", "unmatched": "discard", "sinks": sinks}
    with tempfile.TemporaryDirectory() as work:
        config = Path(work, "ankusa.yml")
        document = json.dumps({"sources": {"github": source}}, ensure_ascii=False)
        config.write_text(document, encoding="utf-8")
        command = [ANKUSA, "check-config", "--json", f"--config={config}"]
        for at, (event, payload) in enumerate(hooks):
            printed = {
                "id": "",
                "source_id": "github",
                "tenant_id": "default",
                "received_at": 0,
                "headers": [{"name": "x-github-event", "value": event}],
                "body": json.dumps(payload, ensure_ascii=at % 2 == 0),
            }
            Path(work, str(at)).write_text(json.dumps(printed))
            command.append(f"--hook={work}/{at}")
        ran = subprocess.run(command, capture_output=True, text=True, check=False)
    reports = [json.loads(line) for line in ran.stdout.split("\n") if line]
    assert len(reports) == len(hooks), ran.stderr
    failed = any(sink["error"] for report in reports for sink in report["sinks"])
    assert ran.returncode == int(failed), ran.stderr
    return reports


def values(value: Any, path: Steps = ()) -> Iterator[tuple[Steps, Any]]:
    """Yields each value of a payload that a path of plain names reaches."""
    if path:
        yield path, value
    if isinstance(value, dict):
        for key in filter(str.isidentifier, value):
            yield from values(value[key], (*path, key))
    elif isinstance(value, list):
        for at, item in enumerate(value):
            yield from values(item, (*path, at))


def generate_test(rng: random.Random, hooks: list[Hook]) -> tuple[Any, str]:
    """Returns a test of a value that some hook has, and its translation to jq."""
    event, payload = rng.choice(hooks)
    depth = rng.choice([1, 2, 2, 9])
    found = [it for it in values(payload) if len(it[0]) <= depth]
    listed = [it for it in values(payload) if int in map(type, it[0])]
    path, value = rng.choice(listed if listed and rng.random() < 0.4 else found)
    # None is any item.
    wild = [None if isinstance(it, int) and rng.random() < 0.7 else it for it in path]
    steps = "".join(f".{it}" if isinstance(it, str) else f"[{it}]" for it in wild)
    field, read = f"json{steps}".replace("[None]", "[*]"), f"at({json.dumps(wild)})"
    if rng.random() < 0.2:
        field = rng.choice(["event_type", "header.X-GitHub-Event"])
        read, value = "[.event]", event
    text = (value if isinstance(value, str) else json.dumps(value))[:60] or "x"
    is_text = not isinstance(value, int)
    name = rng.choice(list(JQ_TESTS)[: 10 if is_text and rng.random() < 0.9 else None])
    operand: Any = text
    if name in ("in", "not_in"):
        operand = [text, rng.choice(["created", "push", "0", "true"])]
    elif name in ("prefix", "suffix"):
        operand = text[:4] if name == "prefix" else text[-4:]
    elif name in ("contains", "glob", "matches"):
        part = re.sub("[^A-Za-z0-9]", "_", text[1:4]).split("_")[0]
        ignores_case = rng.random() < 0.5
        ours, theirs = (part.upper(), part.lower()) if ignores_case else (part, part)
        written, operand = {
            "contains": (ours, theirs),
            "glob": (f"?{ours}*[0-9a-m]", rf"\A[\s\S]{theirs}[\s\S]*[0-9a-m]\z"),
            "matches": (
                rf"{ours}\w*(\d|e)\b",
                rf"{theirs}[A-Za-z0-9_]*[0-9e](?![A-Za-z0-9_])",
            ),
        }[name]
        pattern = {name: written, "ignore_case": ignores_case}
        read += " | map(ascii_downcase)" if ignores_case else ""
        return {
            field: pattern
        }, f"({read} | {JQ_TESTS[name].format(json.dumps(operand))})"
    elif name == "exists":
        operand = rng.random() < 0.5
    elif name not in ("eq", "neq"):
        operand = (0 if is_text else int(value)) + rng.choice([-1, 0, 0, 0.5])
    written = value if name == "eq" and not is_text else operand
    test = written if name in ("eq", "in") and rng.random() < 0.5 else {name: written}
    return {field: test}, f"({read} | {JQ_TESTS[name].format(json.dumps(operand))})"


def generate(rng: random.Random, hooks: list[Hook], levels: int) -> tuple[Any, str]:
    """Returns a filter and its translation to jq."""
    kind = rng.choice(["test", "all", "any", "not"]) if levels else "test"
    if kind == "test":
        return generate_test(rng, hooks)
    if kind == "not":
        inner, program = generate(rng, hooks, levels - 1)
        return {"not": inner}, f"({program} | not)"
    parts = [generate(rng, hooks, levels - 1) for _ in range(rng.randint(1, 3))]
    program = (" and " if kind == "all" else " or ").join(it for _, it in parts)
    return {kind: [it for it, _ in parts]}, f"({program})"


def compare_filters(hooks: list[Hook]) -> None:
    rng = random.Random(SEED)
    lines = "\n".join(json.dumps({"event": e, "payload": p}) for e, p in hooks)
    results: list[bool] = []
    for _ in range(ROUNDS):
        pairs = [generate(rng, hooks, 3) for _ in range(FILTERS_PER_ROUND)]
        program = f"{JQ_PRELUDE} [{', '.join(it for _, it in pairs)}]"
        expected = subprocess.check_output(["jq", "-c", program], input=lines.encode())
        sinks = [{"type": "log", "filter": it} for it, _ in pairs]
        reports = check_config(hooks, sinks)
        for hook, report, row in zip(hooks, reports, expected.split(), strict=True):
            assert report["event_type"] == hook[0]
            selected = json.loads(row)
            for pair, sink, wanted in zip(pairs, report["sinks"], selected):
                assert sink["selected"] == wanted, (SEED, report["file"], pair, sink)
            reasons = [sink["reason"] or "" for sink in report["sinks"]]
            is_in_doubt = any("counts as absent" in it for it in reasons)
            is_discarded = not any(selected) and not is_in_doubt
            assert (report["unmatched"] == "discarded") == is_discarded
            results += selected
    assert 0.2 < sum(results) / len(results) < 0.8, "the filters are too one-sided"
    print(f"filters: {len(results)} results agree with jq; {sum(results)} select")


def date(time: Any, layout: str) -> str:
    """The node's filter, by Python's parser and formatter."""
    if isinstance(time, int):
        return datetime.fromtimestamp(time, UTC).strftime(layout)
    return datetime.fromisoformat(str(time)).astimezone(UTC).strftime(layout)


def in_jinja2(content_type: str, source: str) -> jinja2.Template:
    """Jinja2 escapes only HTML itself, so the other formats use its filters."""
    environment = jinja2.Environment(
        undefined=jinja2.StrictUndefined, autoescape=content_type == HTML
    )
    environment.filters |= {"date": date, "fromjson": json.loads}
    escape = {JSON: "tojson", FORM: "urlencode"}.get(content_type)
    if escape:
        source = source.replace("{{ ", "{{ (").replace(" }}", f") | {escape} }}}}")
    return environment.from_string(source)


def meaning(content_type: str, body: str) -> Any:
    if content_type == FORM:
        return parse_qsl(body, keep_blank_values=True)
    if content_type == HTML:
        # The node replaces the characters that XML forbids.
        return re.sub(r"[\x00-\x08\x0b\x0c\x0e-\x1f\ufffe\uffff]", "\ufffd", body)
    return (
        json.dumps(json.loads(body), sort_keys=True) if content_type == JSON else body
    )


def compare_templates(hooks: list[Hook]) -> None:
    sink = {"type": "http", "url": "https://chat.example/", "allow_unsigned": True}
    transforms = [{"content_type": kind, "body": body} for kind, body in TEMPLATES]
    reports = check_config(hooks, [sink | {"transform": it} for it in transforms])
    total = 0
    for at, (content_type, source) in enumerate(TEMPLATES):
        template, rendered = in_jinja2(content_type, source), 0
        for (event, payload), report in zip(hooks, reports):
            result = report["sinks"][at]
            try:
                expected = template.render(json=payload, event_type=event)
            # Its tojson rejects an undefined value with a TypeError.
            except jinja2.UndefinedError, TypeError:
                assert result["error"], (source, result)
                continue
            assert result["rendered"], (source, result)
            body = result["rendered"]["body"]
            is_same = meaning(content_type, body) == meaning(content_type, expected)
            assert is_same, (source, body, expected)
            rendered += 1
        assert rendered, f"no payload renders {source}"
        total += rendered
    failures = len(hooks) * len(TEMPLATES) - total
    print(f"templates: {total} results and {failures} failures agree with Jinja2")


def main() -> None:
    events = json.loads(Path(EXAMPLES).read_text())
    hooks = [(it["name"], payload) for it in events for payload in it["examples"]]
    compare_filters(hooks)
    text = '", "x": "\\ <b a=\'c\'>&d=1%20\r\n\0 é 😀 {{ id }}'
    sender = {"login": text, "events_url": text, "id": 2}
    compare_templates([*hooks, ("ping", {"sender": sender, "comment": {"body": text}})])


main()
