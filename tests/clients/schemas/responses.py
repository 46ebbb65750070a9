"""Prints the OpenAPI document on standard input, with every object of its responses opened or closed.

    responses.py open|close

A published document allows further fields, so that a generated client accepts a later release. The closed form makes
an undocumented field fail a test. The open form lets an older, closed document accept today's fields.
"""

import json
import sys
from collections.abc import Iterator
from typing import Any

JsonObject = dict[str, Any]


def response_objects(document: JsonObject) -> Iterator[JsonObject]:
    """Yields each schema that names properties, and that a response has or refers to."""
    pending = [operation["responses"] for methods in document["paths"].values() for operation in methods.values()]
    followed: set[str] = set()

    while pending:
        value = pending.pop()
        if isinstance(value, list):
            pending.extend(value)
        if not isinstance(value, dict):
            continue

        pending.extend(value.values())
        if "properties" in value:
            yield value

        reference = value.get("$ref")
        if reference is not None and reference not in followed:
            followed.add(reference)
            _, section, kind, name = reference.split("/")
            pending.append(document[section][kind][name])


def main() -> None:
    if sys.argv[1:] not in (["open"], ["close"]):
        sys.exit(__doc__)

    document = json.load(sys.stdin)
    for schema in response_objects(document):
        if sys.argv[1] == "close":
            # A schema that describes its further fields keeps that description.
            schema.setdefault("additionalProperties", False)
        elif schema.get("additionalProperties") is False:
            del schema["additionalProperties"]
    json.dump(document, sys.stdout)


if __name__ == "__main__":
    main()
