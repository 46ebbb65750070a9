#!/usr/bin/env python3
"""Reads the public API of the libraries from their rustdoc JSON. scripts/semver.sh calls it.

public_api.py paths DIRECTORY                 prints every public path, field, variant and method
public_api.py pin DIRECTORY RELEASE RULES     prints a file for tests/released

RULES is the page of the release's manual that has the table "Types that can grow".
Items marked `#[doc(hidden)]` are not public.
"""

import json
import re
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Item = dict[str, Any]
# The names in a module. An item of another crate is None.
Names = dict[str, Item | None]


def is_hidden(item: Item) -> bool:
    return "doc(hidden)" in json.dumps(item["attrs"])


def is_public(item: Item) -> bool:
    return item["visibility"] == "public" and not is_hidden(item)


def has_type_parameters(definition: Item) -> bool:
    return any("lifetime" not in it["kind"] for it in definition.get("generics", {}).get("params", []))


class Library:
    def __init__(self, file: Path) -> None:
        self.json = json.loads(file.read_text())

    def item(self, number: int | None) -> Item | None:
        found: Item | None = self.json["index"].get(str(number))
        return found

    def items(self, numbers: list[int | None]) -> list[Item]:
        return [item for item in map(self.item, numbers) if item]

    def names(self, module: Item) -> Names:
        names: Names = {}
        for item in filter(is_public, self.items(module["inner"]["module"]["items"])):
            use = item["inner"].get("use")
            target = self.item(use["id"]) if use else item
            if use and use["is_glob"]:
                if not target or "module" not in target["inner"]:
                    sys.exit(f"cannot list the names of `pub use {use['source']}::*`")
                names |= self.names(target)
            elif not (target and is_hidden(target)):
                names[(use or item)["name"]] = target
        return dict(sorted(names.items()))

    def modules(self, path: str = "", module: Item | None = None) -> Iterator[tuple[str, Names]]:
        module = module or self.json["index"][str(self.json["root"])]
        path, names = path or module["name"], self.names(module)
        yield path, names
        for name, item in names.items():
            if item and "module" in item["inner"]:
                yield from self.modules(f"{path}::{name}", item)

    def methods(self, item: Item) -> list[tuple[Item, Item]]:
        """Returns the inherent methods and constants of a type, each with its `impl` block."""
        definition = item["inner"].get("struct") or item["inner"].get("enum") or {}
        blocks = [it["inner"]["impl"] for it in self.items(definition.get("impls", [])) if not is_hidden(it)]
        return [
            (it, block) for block in blocks if not block["trait"] for it in self.items(block["items"]) if is_public(it)
        ]

    def members(self, item: Item) -> list[Item]:
        inner = item["inner"]
        members = [method for method, _ in self.methods(item)]
        if "struct" in inner and "plain" in inner["struct"]["kind"]:
            members += filter(is_public, self.items(inner["struct"]["kind"]["plain"]["fields"]))
        declared = inner.get("enum", {}).get("variants", []) + inner.get("trait", {}).get("items", [])
        return members + [it for it in self.items(declared) if not is_hidden(it)]

    def pattern(self, path: str, item: Item, can_grow: bool) -> str:
        """Returns a pattern with every public field of a struct or a variant."""
        is_variant = "variant" in item["inner"]
        kind = item["inner"]["variant" if is_variant else "struct"]["kind"]
        can_grow = can_grow or "non_exhaustive" in item["attrs"]
        if isinstance(kind, str):
            return f"{path} {{ .. }}" if can_grow else path
        fields = self.items(kind["tuple"] if "tuple" in kind else next(iter(kind.values()))["fields"])
        public = [it["name"] for it in fields if is_public(it) or is_variant and not is_hidden(it)]
        rest = [".."] if can_grow or len(public) < len(fields) else []
        if "tuple" in kind and not rest:
            return f"{path}({', '.join('_' for _ in public)})"
        return f"{path} {{ {', '.join([f'{name}: _' for name in public] + rest)} }}"

    def statements(self, name: str, item: Item, can_grow: bool) -> Iterator[str]:
        """Yields statements that compile only while the type keeps its methods, fields and variants."""
        inner = item["inner"]
        definition = inner.get("struct") or inner.get("enum")
        if not definition or has_type_parameters(definition):
            return
        methods = [it for it, block in self.methods(item) if not has_type_parameters(block)]
        if plain := sorted(it["name"] for it in methods if not has_type_parameters(it["inner"].get("function", {}))):
            yield f"let _ = ({' '.join(f'{name}::{method},' for method in plain)});"
        if "struct" in inner:
            yield f"let _ = |{self.pattern(name, item, can_grow)}| ();"
        elif variants := self.items(definition["variants"]):
            arms = [self.pattern(f"{name}::{it['name']}", it, False) for it in variants if not is_hidden(it)]
            if can_grow or "non_exhaustive" in item["attrs"] or len(arms) < len(variants):
                arms.append("_")
            yield f"let _ = |it: {name}| match it {{ {' | '.join(arms)} => () }};"


def paths(library: Library) -> Iterator[str]:
    for module, names in library.modules():
        for name, item in names.items():
            yield f"{module}::{name}"
            yield from (f"{module}::{name}::{member['name']}" for member in (library.members(item) if item else []))


def pin(libraries: list[Library], release: str, rules: str) -> Iterator[str]:
    table = rules.split("| Types that can grow |")[1].split("\n\n")[0]
    growing = {name for line in table.splitlines()[2:] for name in re.findall(r"`(\w+)`", line.split("|")[1])}
    yield f"//! The API of release {release}, generated by `scripts/semver.sh --pin`: every public path, and the fields, variants and"
    yield "//! methods that can be named without type arguments. A pattern is exhaustive unless the manual lets its type grow."
    for library in libraries:
        pinned = set()
        for module, names in library.modules():
            lines = [f"use {module}::{{{', '.join(names)}}};"]
            for name, item in names.items():
                if item and item["id"] not in pinned:
                    pinned.add(item["id"])
                    lines += library.statements(name, item, name in growing or name.endswith("Msg"))
            yield f"\nfn {module.removeprefix('ankusa_').replace('::', '_')}() {{"
            for line in lines:
                yield textwrap.fill(
                    line, 120, initial_indent=" " * 4, subsequent_indent=" " * 8, break_long_words=False
                )
            yield "}"


def main() -> None:
    def read(directory: str) -> list[Library]:
        return [Library(file) for file in sorted(Path(directory).glob("*.json"))] or sys.exit(f"no JSON in {directory}")

    match sys.argv[1:]:
        case ["paths", directory]:
            print(*sorted({path for library in read(directory) for path in paths(library)}), sep="\n")
        case ["pin", directory, release, rules]:
            print(*pin(read(directory), release, Path(rules).read_text()), sep="\n")
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
