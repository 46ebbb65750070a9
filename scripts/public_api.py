#!/usr/bin/env python3
"""Reads the public API of the libraries from their rustdoc JSON. scripts/semver.sh calls it.

public_api.py paths DIRECTORY                            prints every public path, field, variant and method
public_api.py pin DIRECTORY RELEASE RULES [EARLIER...]   prints a file for tests/released

RULES is the page of the release's manual that has the table "Types that can grow".
EARLIER are the files of the earlier releases. The new file omits what they pin.
Items marked `#[doc(hidden)]` are not public.
"""

import json
import re
import sys
import textwrap
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal

Item = dict[str, Any]
# The names in a module. An item of another crate is None.
Names = dict[str, Item | None]


def is_hidden(item: Item) -> bool:
    return "doc(hidden)" in json.dumps(item["attrs"])


def is_public(item: Item) -> bool:
    return item["visibility"] == "public" and not is_hidden(item)


def has_type_parameters(definition: Item) -> bool:
    return any("lifetime" not in it["kind"] for it in definition.get("generics", {}).get("params", []))


def single_spaced(code: str) -> str:
    return " ".join(code.split())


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
        return single_spaced(f"{path} {{ {', '.join([f'{name}: _' for name in public] + rest)} }}")

    def pins(self, name: str, item: Item, can_grow: bool) -> Pins:
        """Returns the methods of a type, and its fields or variants."""
        inner = item["inner"]
        definition = inner.get("struct") or inner.get("enum")
        pins = Pins()
        if not definition or has_type_parameters(definition):
            return pins

        for method, block in self.methods(item):
            if not has_type_parameters(block) and not has_type_parameters(method["inner"].get("function", {})):
                pins.methods.add(f"{name}::{method['name']}")

        if "struct" in inner:
            pins.shapes.append(Shape.of_struct(self.pattern(name, item, can_grow)))
        elif variants := self.items(definition["variants"]):
            arms = [self.pattern(f"{name}::{it['name']}", it, False) for it in variants if not is_hidden(it)]
            if can_grow or "non_exhaustive" in item["attrs"] or len(arms) < len(variants):
                arms.append("_")
            pins.shapes.append(Shape(name, "enum", arms))
        return pins


@dataclass
class Shape:
    """Fields or variants of a type. It is printed as a closure that compiles only while the type has them."""

    name: str
    kind: Literal["enum", "struct", "positional"]
    # A pattern for each field or variant, and then `..` or `_` if the type can have more. A tuple or unit struct that cannot
    # grow is positional: its only part is the complete pattern.
    parts: list[str]

    @staticmethod
    def of_struct(pattern: str) -> Shape:
        if braced := re.fullmatch(r"(\w+) \{ ?(.*) \}", pattern):
            return Shape(braced[1], "struct", braced[2].split(", "))
        return Shape(pattern.split("(")[0], "positional", [pattern])

    def closure(self) -> str:
        if self.kind == "enum":
            return f"|it: {self.name}| match it {{ {' | '.join(self.parts)} => () }}"
        if self.kind == "struct":
            return f"|{self.name} {{ {', '.join(self.parts)} }}| ()"
        return f"|{self.parts[0]}| ()"

    def beyond(self, earlier: list[Shape]) -> Shape | None:
        """Returns the part of this shape that `earlier` does not pin."""
        same_type = [shape for shape in earlier if shape.name == self.name]
        *members, rest = self.parts
        if not same_type:
            return self

        # Only a complete pattern shows that a type has not grown.
        if rest not in ("..", "_"):
            return None if self in same_type else self

        added = [member for member in members if not any(member in shape.parts for shape in same_type)]
        return Shape(self.name, self.kind, [*added, rest]) if added else None


@dataclass
class Pins:
    """The parts of one function of a file in tests/released. Each function pins one module."""

    names: set[str] = field(default_factory=set)
    methods: set[str] = field(default_factory=set)
    shapes: list[Shape] = field(default_factory=list)

    def read(self, body: str) -> None:
        """Adds the statements of a function that `pin` has printed."""
        for statement in single_spaced(body).split(";")[:-1]:
            if use := re.fullmatch(r" ?use [\w:]+\{(.*)\}", statement):
                self.names.update(use[1].split(", "))
            elif methods := re.fullmatch(r" ?let _ = \((.*?),?\)", statement):
                self.methods.update(methods[1].split(", "))
            elif enum := re.fullmatch(r" ?let _ = \|it: (\w+)\| match it \{ (.*) => \(\) \}", statement):
                self.shapes.append(Shape(enum[1], "enum", enum[2].split(" | ")))
            elif struct := re.fullmatch(r" ?let _ = \|(.*)\| \(\)", statement):
                self.shapes.append(Shape.of_struct(struct[1]))
            else:
                sys.exit(f"cannot parse the pinned statement `{statement}`")

    def statements_beyond(self, earlier: Pins) -> list[str]:
        """Returns the statements for the methods, fields and variants that `earlier` lacks."""
        methods = sorted(self.methods - earlier.methods)
        expressions = [f"({', '.join(methods)},)"] if methods else []
        expressions += [added.closure() for shape in self.shapes if (added := shape.beyond(earlier.shapes))]
        return [f"let _ = {expression};" for expression in expressions]


def read_pins(files: list[str]) -> defaultdict[str, Pins]:
    """Returns all that these files pin, by the name of the function."""
    pins = defaultdict[str, Pins](Pins)
    for file in files:
        for function, body in re.findall(r"\nfn (\w+)\(\) \{\n(.*?)\n\}", Path(file).read_text(), re.DOTALL):
            # 0.1.0 had these modules in ankusa_actors. tests/released/main.rs pins that both paths name the same modules.
            pins[re.sub(r"^actors_(model|ports)", r"core_\1", function)].read(body)
    return pins


def paths(library: Library) -> Iterator[str]:
    for module, names in library.modules():
        for name, item in names.items():
            yield f"{module}::{name}"
            yield from (f"{module}::{name}::{member['name']}" for member in (library.members(item) if item else []))


def pin(libraries: list[Library], release: str, rules: str, earlier: defaultdict[str, Pins]) -> Iterator[str]:
    table = rules.split("| Types that can grow |")[1].split("\n\n")[0]
    growing = {name for line in table.splitlines()[2:] for name in re.findall(r"`(\w+)`", line.split("|")[1])}
    yield f"//! The public paths, methods, fields and variants that release {release} added, if any."
    yield "//! Generated by `scripts/semver.sh --pin`. A pattern is exhaustive unless the manual lets its type grow."

    for library in libraries:
        visited = set()
        for module, names in library.modules():
            function = module.removeprefix("ankusa_").replace("::", "_")
            imports = set(names) - earlier[function].names
            statements = []
            for name, item in names.items():
                # A type with several paths gets its statements at the first.
                if not item or item["id"] in visited:
                    continue
                visited.add(item["id"])
                pins = library.pins(name, item, name in growing or name.endswith("Msg"))
                if added := pins.statements_beyond(earlier[function]):
                    imports.add(name)
                    statements += added

            if imports:
                yield f"\nfn {function}() {{"
                yield from map(wrapped, [f"use {module}::{{{', '.join(sorted(imports))}}};", *statements])
                yield "}"


def wrapped(statement: str) -> str:
    return textwrap.fill(statement, 120, initial_indent=" " * 4, subsequent_indent=" " * 8, break_long_words=False)


def main() -> None:
    def read(directory: str) -> list[Library]:
        return [Library(file) for file in sorted(Path(directory).glob("*.json"))] or sys.exit(f"no JSON in {directory}")

    match sys.argv[1:]:
        case ["paths", directory]:
            print(*sorted({path for library in read(directory) for path in paths(library)}), sep="\n")
        case ["pin", directory, release, rules, *earlier]:
            print(*pin(read(directory), release, Path(rules).read_text(), read_pins(earlier)), sep="\n")
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
