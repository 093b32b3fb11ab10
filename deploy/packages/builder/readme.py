"""The description that a package carries, and that a registry shows."""

import os
import posixpath
import re

from .commands import ReleaseError

# Where the files of the released commit can be read.
VARIABLE = "WEIR_SOURCE_URL"
RELATIVE_LINK = re.compile(r"\[([^\]]+)\]\((?![a-z]+:|#)([^)]+)\)")


def source_url() -> str | None:
    url = os.environ.get(VARIABLE)
    if url and not re.fullmatch(r"https?://[^\s()]+", url):
        raise ReleaseError(f"{VARIABLE} is {url!r}: give an https URL to which a path such as README.md can be added")
    return url.rstrip("/") if url else None


def for_package(text: str, folder: str) -> str:
    """Rewrites the links of a page in this folder of the checkout, which would lead nowhere outside it.

    Each becomes a URL if the source has one, and otherwise names its file.
    """
    url = source_url()

    def rewrite(link: re.Match[str]) -> str:
        path = posixpath.normpath(posixpath.join(folder, link[2]))
        return f"[{link[1]}]({url}/{path})" if url else f"{link[1]} (`{path.partition('#')[0]}` in Weir's source)"

    return RELATIVE_LINK.sub(rewrite, text)
