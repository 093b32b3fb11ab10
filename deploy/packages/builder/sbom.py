"""Bills of materials in the format CycloneDX."""

import uuid
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from pathlib import Path

from cyclonedx.model import HashAlgorithm, HashType
from cyclonedx.model.bom import Bom
from cyclonedx.model.component import Component, ComponentType
from cyclonedx.model.license import LicenseExpression
from cyclonedx.output.json import JsonV1Dot6
from packageurl import PackageURL

from .build import Build
from .crates import Crate, Graph
from .files import below, compress, pack
from .notices import legal_files
from .source import Release


def sbom(build: Build, out: Path) -> None:
    """The bill and the notices for both binaries of this platform. Each package also holds its own notices."""
    release, graphs = build.release, [build.program_crates, build.module_crates]
    (out / f"{release.stem}.cdx.json").write_text(bill(release, ComponentType.APPLICATION, graphs), "utf-8")
    notices = below(f"{release.stem}-notices", legal_files(crate for graph in graphs for crate in graph))
    (out / f"{release.stem}-notices.tar.gz").write_bytes(compress(pack(notices, release.time_s)))


def bill(release: Release, kind: ComponentType, graphs: list[Graph], packages: Iterable[PackageURL] = ()) -> str:
    """Lists the crates of binaries, and the packages of an operating system that come with them."""
    product = Component(
        name="weir",
        version=release.version,
        type=kind,
        bom_ref=release.stem,
        licenses=[LicenseExpression("Apache-2.0")],
    )
    crates: Mapping[Crate, Component] = {crate: component(crate) for graph in graphs for crate in graph}
    system = [Component(name=it.name, version=it.version, purl=it, bom_ref=str(it)) for it in packages]
    bom = Bom(components=[*crates.values(), *system])
    bom.metadata.component = product
    bom.metadata.timestamp = datetime.fromtimestamp(release.time_s, UTC)
    bom.register_dependency(product, [*(crates[next(iter(graph))] for graph in graphs), *system])
    for graph in graphs:
        for crate, dependencies in graph.items():
            bom.register_dependency(crates[crate], [crates[it] for it in dependencies])
    # A random number would make every build differ.
    identity = " ".join([release.stem, str(release.time_s), *sorted(str(it.bom_ref) for it in bom.components)])
    bom.serial_number = uuid.uuid5(uuid.NAMESPACE_OID, identity)
    return JsonV1Dot6(bom).output_as_string(indent=2) + "\n"


def component(crate: Crate) -> Component:
    """The crates of this workspace get no package URL, which would say that they are on crates.io."""
    return Component(
        name=crate.name,
        version=crate.version,
        bom_ref=f"{crate.name}@{crate.version}",
        purl=PackageURL("cargo", name=crate.name, version=crate.version) if crate.sha256 else None,
        hashes=[HashType(alg=HashAlgorithm.SHA_256, content=crate.sha256)] if crate.sha256 else [],
        licenses=[LicenseExpression(crate.license)],
    )
