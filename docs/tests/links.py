"""Finds references to files and headings that do not exist."""

import posixpath
import re
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path, PurePosixPath
from urllib.parse import unquote, urlsplit

from pages import Located, Page

# The path of a page in running text, perhaps with an anchor. The first alternative consumes URLs, which are not ours.
MENTION = re.compile(r"\w+://\S+|(?<![\w./*}-])(?P<path>[\w./-]*\w\.md)\b(?:#(?P<anchor>[\w-]+))?")


def files_of(root: Path) -> dict[str, str]:
    """The files that are in git or could be added, by their paths from the root. A binary file has an empty text."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = subprocess.check_output(command, cwd=root, text=True).split("\0")
    contents = {name: (root / name).read_bytes() for name in names if (root / name).is_file()}
    return {name: "" if b"\0" in content else content.decode(errors="replace") for name, content in contents.items()}


class Repository:
    def __init__(self, files: Mapping[str, str]) -> None:
        self.files = files
        self.pages = {name: Page(text) for name, text in files.items() if name.endswith(".md")}
        self._anchors = {name: page.anchors() for name, page in self.pages.items()}
        self._directories = {str(parent) for name in files for parent in PurePosixPath(name).parents}

    def has(self, path: str, anchor: str = "") -> bool:
        """True if this path from the root exists, and has the anchor if it is a page."""
        if path in self.pages:
            return not anchor or anchor in self._anchors[path]
        return path in self.files or path in self._directories

    def links(self, page: str) -> Iterator[tuple[Located, str, str]]:
        """Each relative link of a page, with the path from the root and the anchor that it leads to."""
        for link in self.pages[page].links():
            url = urlsplit(link.text)
            if not url.scheme and not url.netloc:
                path = _beside(page, unquote(url.path)) if url.path else page
                yield link, path, unquote(url.fragment)

    def broken_links(self) -> Iterator[str]:
        for page in self.pages:
            for link, path, anchor in self.links(page):
                if not self.has(path, anchor):
                    yield f"{page}:{link.line}: {link.text}"

    def broken_mentions(self, file: str) -> Iterator[str]:
        """The pages that a file names without a link, and that a reader would not find."""
        if file in self.pages:
            pieces = list(self.pages[file].unlinked_text())
        else:
            pieces = [Located(*it) for it in enumerate(self.files[file].splitlines(), 1)]
        for piece in (it for it in pieces if ".md" in it.text):
            for mention in MENTION.finditer(piece.text):
                if mention["path"] and not self._finds(file, mention["path"], mention["anchor"] or ""):
                    yield f"{file}:{piece.line}: {mention[0]}"

    def _finds(self, file: str, path: str, anchor: str) -> bool:
        """A mention may start at any directory above its file, or be the end of a page's path."""
        candidates = [posixpath.normpath(parent / path) for parent in PurePosixPath(file).parents]
        candidates += [page for page in self.pages if page.endswith("/" + path.lstrip("/"))]
        return any(self.has(it, anchor) for it in [*candidates, path.lstrip("/")])


def _beside(file: str, path: str) -> str:
    return posixpath.normpath(posixpath.join(posixpath.dirname(file), path))
