"""Checks a bundle's poms against Maven Central's requirements and the details in the environment.

Usage: check_poms.py GROUP-DIRECTORY VERSION ARTIFACT...
"""

import os
import sys
from pathlib import Path
from xml.etree import ElementTree


def check(pom: Path, name: str, version: str, artifacts: list[str]) -> None:
    project = ElementTree.parse(pom).getroot()

    def texts(path: str) -> list[str]:
        return [element.text or "" for element in project.findall(path, {"": "http://maven.apache.org/POM/4.0.0"})]

    group, scm = os.environ["QUORATE_GROUP"], os.environ["QUORATE_SCM"]
    for path, expected in {
        "groupId": group,
        "artifactId": name,
        "version": version,
        "name": name,
        "url": os.environ["QUORATE_URL"],
        "licenses/license/name": "Eclipse Public License 2.0",
        "licenses/license/url": "https://www.eclipse.org/legal/epl-2.0/",
        "scm/connection": f"scm:git:{scm}",
        "scm/developerConnection": f"scm:git:{scm}",
        "scm/url": scm.removesuffix(".git"),
    }.items():
        assert texts(path) == [expected], (pom, path, texts(path))
    assert texts("description")[0], pom
    assert not texts("repositories"), pom

    developers = zip(texts("developers/developer/name"), texts("developers/developer/email"), strict=True)
    assert "; ".join(f"{who} <{email}>" for who, email in developers) == os.environ["QUORATE_DEVELOPERS"], pom

    columns = [texts(f"dependencies/dependency/{tag}") for tag in ("groupId", "artifactId", "version")]
    for its_group, its_name, its_version in zip(*columns, strict=True):
        assert its_version and not its_version.endswith("-SNAPSHOT"), (pom, its_name)
        if its_name.startswith("quorate"):
            assert (its_group, its_version) == (group, version) and its_name in artifacts, (pom, its_name)


def main(folder: str, version: str, *artifacts: str) -> None:
    for name in artifacts:
        check(Path(folder, name, version, f"{name}-{version}.pom"), name, version, list(artifacts))


if __name__ == "__main__":
    main(*sys.argv[1:])
