"""Markdown pages, read as GitHub reads them."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import count, pairwise
from pathlib import Path

from markdown_it import MarkdownIt
from markdown_it.token import Token

ROOT = Path(__file__).resolve().parents[2]


@dataclass(frozen=True)
class Located:
    """A piece of a file, and the line, counted from 1, at which it or its paragraph begins."""

    line: int
    text: str


class Page:
    def __init__(self, text: str) -> None:
        self._tokens = MarkdownIt("commonmark").enable("table").parse(text)

    def anchors(self) -> set[str]:
        """Those of its headings. A heading that is repeated gets a number."""
        anchors: set[str] = set()
        for opening, heading in pairwise(self._tokens):
            if opening.type == "heading_open":
                title = "".join(it.content for it in heading.children or [] if it.type in ("text", "code_inline"))
                slug = re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-")
                candidates = (f"{slug}-{number}" if number else slug for number in count())
                anchors.add(next(it for it in candidates if it not in anchors))
        return anchors

    def links(self) -> Iterator[Located]:
        """The destinations of its links and images."""
        for line, token in self._inline():
            if token.type in ("link_open", "image"):
                yield Located(line, str(token.attrs.get("href", token.attrs.get("src"))))

    def unlinked_text(self) -> Iterator[Located]:
        """Its text and code, apart from the labels of links."""
        is_label = False
        for line, token in self._inline():
            if token.type in ("link_open", "link_close"):
                is_label = token.type == "link_open"
            elif not is_label:
                yield Located(line, token.content)
        yield from (block for _, block in self.code_blocks())

    def code_blocks(self) -> Iterator[tuple[str, Located]]:
        """The language and the text of each fenced block."""
        for token in self._tokens:
            if token.type == "fence" and token.map:
                yield token.info, Located(token.map[0] + 2, token.content)

    def _inline(self) -> Iterator[tuple[int, Token]]:
        line = 1
        for token in self._tokens:
            line = token.map[0] + 1 if token.map else line
            yield from ((line, child) for child in token.children or [])
