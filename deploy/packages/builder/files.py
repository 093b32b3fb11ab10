"""The content of a package, kept in memory so that no owner, time or stray file of this machine gets into it."""

import gzip
import io
import tarfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path, PurePosixPath


@dataclass(frozen=True)
class File:
    content: bytes
    mode: int = 0o644

    @staticmethod
    def read(path: Path, mode: int = 0o644) -> "File":
        return File(path.read_bytes(), mode)


@dataclass(frozen=True)
class Link:
    target: str


@dataclass(frozen=True)
class Directory:
    mode: int = 0o755
    owner: int = 0
    """Both the user and the group."""


Entry = File | Link | Directory
# By relative path.
Tree = dict[str, Entry]


def below(folder: str, tree: Mapping[str, Entry]) -> Tree:
    return {f"{folder}/{name}": entry for name, entry in tree.items()}


def with_parents(tree: Tree) -> Tree:
    parents: Tree = {str(parent): Directory() for name in tree for parent in PurePosixPath(name).parents[:-1]}
    return parents | tree


def compress(content: bytes) -> bytes:
    return gzip.compress(content, mtime=0)


def pack(tree: Tree, time_s: int) -> bytes:
    """An uncompressed tar archive."""
    with io.BytesIO() as buffer:
        with tarfile.open(fileobj=buffer, mode="w") as archive:
            for name, entry in sorted(tree.items()):
                info, content = tarfile.TarInfo(name), b""
                match entry:
                    case File():
                        info.mode, content = entry.mode, entry.content
                    case Link():
                        info.type, info.mode, info.linkname = tarfile.SYMTYPE, 0o777, entry.target
                    case Directory():
                        info.type, info.mode = tarfile.DIRTYPE, entry.mode
                        info.uid = info.gid = entry.owner
                info.mtime, info.size = time_s, len(content)
                archive.addfile(info, io.BytesIO(content))
        return buffer.getvalue()


def unpack(content: bytes) -> Tree:
    """The files and symbolic links of a tar archive. A hard link becomes a copy."""
    tree: Tree = {}
    with tarfile.open(fileobj=io.BytesIO(content)) as archive:
        for info in archive:
            name = info.name.removeprefix("./")
            if info.issym():
                tree[name] = Link(info.linkname)
            elif file := archive.extractfile(info):
                tree[name] = File(file.read(), 0o755 if info.mode & 0o100 else 0o644)
    return tree


def write(tree: Tree, folder: Path) -> Path:
    """For tools that pack a folder. Everything belongs to the current user."""
    for name, entry in sorted(with_parents(tree).items()):
        path = folder / name
        match entry:
            case File():
                path.write_bytes(entry.content)
                path.chmod(entry.mode)
            case Link():
                path.symlink_to(entry.target)
            case Directory():
                path.mkdir(entry.mode)
    return folder
