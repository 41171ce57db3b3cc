"""Tests that a program on a tc hook is replaced only if it differs."""

from datapath.bpf import tc_filters
from datapath.bpf.attach import attach_program
from datapath.bpf.tc_filters import INGRESS
from tests.kernel.bpf.empty_maps import program_returning
from tests.kernel.new_namespace import ETH0, in_new_namespace, run
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


@in_new_namespace
def test_equal_program_stays_and_another_takes_its_place() -> None:
    attached = []
    for verdict in (0, 0, 2):
        with program_returning(verdict) as fd:
            attach_program(ETH0, INGRESS, "test", fd)
        attached.append(tc_filters.attached(ETH0, INGRESS))
    assert None not in attached
    assert attached[0] == attached[1] != attached[2]
    assert run("tc filter show dev eth0 ingress").count("weave:test") == 1
