"""Lists the HTTP routes in the node's source, for compare.py: `python list_routes.py ROOT`.

openapi.json says far more, but follows the source only once the node was built. If the source comes to spell its
routes in another way, they are reported as lost until `SPELLINGS` has that way too.
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

SPELLINGS = [
    # A route in the table of the operators' methods, or in the node's own table of release 1.1.
    r'^\s*(?:http )?((?:Get|Post|Put|Delete) +"/[^"]+")',
    # An arm of the match that dispatches a worker's request.
    r'^\s*("/v\d+/[^"]+") =>',
    # A route with a module of its own.
    r'^[\w(): ]*const PATH: &str = ("/[^"]+")',
]


def facts(root: Path) -> Iterator[str]:
    """Each route's path, after its method if the source names that beside it."""
    for file in [*root.glob("node/**/src/**/http/**/*.rs"), *root.glob("proto/src/operators.rs")]:
        for spelling in SPELLINGS:
            for route in re.findall(spelling, file.read_text(), re.MULTILINE):
                yield "the source has the route " + " ".join(route.split())


if __name__ == "__main__":
    print(*facts(Path(sys.argv[1])), sep="\n")
