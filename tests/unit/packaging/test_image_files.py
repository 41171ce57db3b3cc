"""Checks that the agent's image has every file that `pip install` installs, except the simulator and documentation."""

import pytest
import rootfs
from architectures import AMD64, ARCHITECTURES, ARM64, Architecture

NON_RUNTIME_SUFFIXES = (".h", ".md", ".sh")


@pytest.mark.parametrize("architecture", ARCHITECTURES, ids=lambda each: each.name)
def test_the_image_has_all_files_that_an_agent_reads(architecture: Architecture) -> None:
    needed = {path for path in rootfs.project_files(architecture) if path.relative_to(rootfs.ROOT).parts[0] != "sim"}
    missing = sorted(needed - set(rootfs.sources(architecture)))
    assert [path for path in missing if path.suffix not in NON_RUNTIME_SUFFIXES] == []


@pytest.mark.parametrize(("architecture", "elf_machine"), [(AMD64, 62), (ARM64, 183)], ids=["amd64", "arm64"])
def test_only_the_binaries_of_one_architecture_are_packaged(architecture: Architecture, elf_machine: int) -> None:
    for files in (rootfs.project_files(architecture), rootfs.sources(architecture)):
        headers = [file.read_bytes()[:20] for file in files if file.suffix != ".o"]
        machines = {int.from_bytes(header[18:], "little") for header in headers if header[:4] == b"\x7fELF"}
        assert machines == {elf_machine}
