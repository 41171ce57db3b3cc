"""Tests that our programs on a tc hook are told apart from those of other software and other agents."""

from contextlib import closing

import pytest

from datapath.bpf import tc_filters
from datapath.bpf.attach import attach_container_programs
from datapath.bpf.programs import Programs
from datapath.bpf.tc_filters import EGRESS, INGRESS
from datapath.netlink import changes
from tests.kernel.bpf.empty_maps import program_returning
from tests.kernel.new_namespace import ETH0, in_new_namespace
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


@pytest.mark.parametrize("index", [ETH0, 999], ids=["without hooks", "missing"])
@in_new_namespace
def test_interface_without_hooks_has_no_programs(index: int) -> None:
    assert (tc_filters.has_filters(index), tc_filters.attached(index, EGRESS), tc_filters.attached_maps(index)) == (
        False,
        None,
        {},
    )


@in_new_namespace
def test_program_of_other_software_is_a_filter_but_not_ours() -> None:
    with program_returning(0) as fd:
        changes.ensure_clsact(ETH0)
        changes.replace_bpf_filter(ETH0, INGRESS, 1, 1, "cilium", fd)
    assert (tc_filters.has_filters(ETH0), tc_filters.attached(ETH0, INGRESS)) == (True, None)


@in_new_namespace
def test_same_instructions_with_other_maps_are_another_program(programs: Programs) -> None:
    attach_container_programs(ETH0, programs.fds)
    assert tc_filters.has_container_programs(ETH0, programs.fds)
    with closing(Programs(None)) as fresh:
        assert not tc_filters.has_container_programs(ETH0, fresh.fds)
