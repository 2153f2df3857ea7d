"""The subpackages form a hierarchy: no chain of imports leads from one back to itself."""

import ast
from graphlib import TopologicalSorter
from pathlib import Path

SOURCE = Path(__file__).parents[1] / "src"


def package_of(module: str) -> str:
    is_package = SOURCE.joinpath(*module.split(".")).is_dir()
    return module if is_package else module.rpartition(".")[0]


def test_subpackages_have_no_import_cycle() -> None:
    imports: dict[str, set[str]] = {}
    # Top-level modules are excluded: they are both entry points (`cli`) and shared leaves (`errors`).
    for file in SOURCE.glob("heliotrope/*/**/*.py"):
        own = ".".join(file.parent.relative_to(SOURCE).parts)
        for node in ast.walk(ast.parse(file.read_text())):
            if isinstance(node, ast.ImportFrom) and (node.module or "").startswith("heliotrope."):
                imports.setdefault(own, set()).update({package_of(node.module)} - {own, "heliotrope"})
    assert "heliotrope.protocol" in imports["heliotrope.island"]
    # Raises CycleError, which names the cycle.
    TopologicalSorter(imports).prepare()
