"""Simulates how neighbours choose the cipher of ESP, and checks that a change of cipher loses no frame."""

import itertools
from dataclasses import replace

import pytest

from core.kernel.objects import EspAssociation, EspCipher
from sim.actions import Kill, Start
from tests.unit.sim.lossless import LosslessNetwork
from tests.unit.sim.watched import THREE, TWO, A, B, C

AES, CHACHA = EspCipher.AES_GCM, EspCipher.CHACHA20_POLY1305
PAIRS = tuple(itertools.product((False, True), repeat=2))


def ciphers(network: LosslessNetwork, host: int) -> list[EspCipher]:
    """Return the ciphers of the security associations in a host's kernel, sorted by neighbour."""
    associations = (item for item in network.world.hosts[host].kernel.observe() if isinstance(item, EspAssociation))
    return [item.cipher for item in sorted(associations, key=lambda item: item.address)]


@pytest.mark.parametrize("has_aes", PAIRS, ids=str)
@pytest.mark.parametrize("has_chacha20", PAIRS, ids=str)
def test_chacha20_is_used_if_either_cpu_lacks_aes_and_both_kernels_have_it(
    has_aes: tuple[bool, bool], has_chacha20: tuple[bool, bool]
) -> None:
    hosts = tuple(replace(TWO[at], esp=True, has_aes=has_aes[at], esp_chacha20=has_chacha20[at]) for at in (A, B))
    network = LosslessNetwork(hosts, password=True)
    expected = CHACHA if all(has_chacha20) and not all(has_aes) else AES
    assert ciphers(network, A) == ciphers(network, B) == [expected, expected]
    assert network.connections() == {"established encrypted fastdp"}
    assert network.reaches(*network.world.hosts)


def test_each_link_has_its_own_cipher() -> None:
    hosts = tuple(replace(host, esp=True, esp_chacha20=True, has_aes=host.nickname != "c") for host in THREE)
    network = LosslessNetwork(hosts, password=True)
    assert ciphers(network, A) == [AES, AES, CHACHA, CHACHA]
    assert ciphers(network, C) == [CHACHA] * 4


@pytest.mark.parametrize("order", [(A, B), (B, A)])
def test_rolling_upgrade_and_downgrade_change_the_cipher_without_loss(order: tuple[int, int]) -> None:
    network = LosslessNetwork(tuple(replace(host, esp=True, has_aes=False) for host in TWO), password=True)
    first, second = order
    for index, has_chacha20, expected in ((first, True, AES), (second, True, CHACHA), (first, False, AES)):
        host = network.world.hosts[index]
        host.config = replace(host.config, esp_chacha20=has_chacha20)
        network.perform(Kill(host.index), Start(host.index))
        network.wait(20_000)
        assert ciphers(network, A) == ciphers(network, B) == [expected, expected]
        assert network.connections() == {"established encrypted fastdp"}
