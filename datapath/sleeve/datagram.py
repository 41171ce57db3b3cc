"""The format of the datagrams in which the sleeve, the userspace transport, carries Ethernet frames between hosts.

A datagram consists of a 16-byte header, a body and an authentication tag. The body holds several small frames (PACK),
one segment of a GSO frame (SEG), one fragment of another large frame (FRAG), or a control message (CONTROL). The
datagrams that together carry one large frame have consecutive counters, and are called a run. The header is:

    byte 0      bits 0-2: the kind of body; bits 3-5: the cipher; bits 6-7: the low bits of the key generation (epoch)
    byte 1      SEG: the size of the frame's headers, which every segment repeats (the template); otherwise 0
    byte 2-5    the ID by which the receiver looks up the tunnel: the first half of `keys.tag`
    byte 6      SEG, FRAG: the index of the datagram in its run, from 0
    byte 7      SEG, FRAG: the number of datagrams in the run; otherwise 1
    byte 8-15   the counter, little-endian; never reused within a session
"""

from collections.abc import Iterator
from typing import NamedTuple

from datapath.sleeve.aead import HEADER_SIZE, TAG_SIZES

SEG, PACK, FRAG, CONTROL = 1, 2, 3, 4
"""The kinds of datagram.

    SEG      A segment of a TCP or UDP super-frame (GSO). Each body has the template, which is a copy of all headers
             (virtio-net, Ethernet, VLAN, IP, TCP or UDP), and a slice of the payload, so it can be delivered alone.
    PACK     Several small frames: `size (2 bytes), frame`, until a size of 0 or the end of the body.
    FRAG     A fragment of a frame, which is delivered only after all fragments have arrived.
    CONTROL  A message between the sleeve processes of two hosts (`datapath.sleeve.probes.packet_format`).
"""
KIND_MASK = 7
"""Selects the kind in the first byte."""
KEY_MASK = 0xFFFF_FFFF_00F8
"""Selects cipher, epoch and receiver in the first 8 bytes."""
RUN_MAX = 255
"""The maximum number of datagrams in a run; the field has 8 bits."""
SIZE_MIN = HEADER_SIZE + min(TAG_SIZES.values())
"""Size of the smallest valid datagram in bytes."""
STEP = 1 << 48
"""Difference between the first header words of two successive datagrams of a run."""


class Run(NamedTuple):
    """Successive datagrams of one run, or one datagram alone."""

    word: int
    """First 8 bytes of the first header."""
    counter: int
    """Counter of the first datagram."""
    length: int
    """Number of datagrams."""

    @property
    def kind(self) -> int:
        """One of the four kinds, or another number if the datagram is not authentic."""
        return self.word & KIND_MASK

    @property
    def cipher(self) -> int:
        """The cipher, by its number in `aead`."""
        return self.word >> 3 & 7

    @property
    def epoch(self) -> int:
        """The low bits of the key's epoch."""
        return self.word >> 6 & 3

    @property
    def template(self) -> int:
        """Size of the template in bytes."""
        return self.word >> 8 & 0xFF

    @property
    def receiver(self) -> int:
        """The ID by which the receiver looks up the tunnel."""
        return self.word >> 16 & 0xFFFF_FFFF

    @property
    def position(self) -> int:
        """Position of the first datagram in the run that was sent."""
        return self.word >> 48 & 0xFF

    @property
    def total(self) -> int:
        """Number of datagrams in the run that was sent."""
        return self.word >> 56


def key_name(cipher: int, epoch: int) -> int:
    """Return the header bits that identify the key."""
    return cipher << 3 | (epoch & 3) << 6


def runs(words: list[int], counters: list[int]) -> Iterator[Run]:
    """Split headers, in order of arrival, into runs."""
    count = len(words)
    word, counter = words[0], counters[0]
    # Fast path: almost always, all datagrams form one run, which two list comparisons in C detect. Python integers do
    # not wrap at 64 bits, so headers that wrap around are not treated as a run.
    if counters == list(range(counter, counter + count)) and words == list(range(word, word + count * STEP, STEP)):
        yield Run(word, counter, count)
        return
    start = 0
    for index in range(1, count + 1):
        if index == count or counters[index] != counters[index - 1] + 1 or words[index] != words[index - 1] + STEP:
            yield Run(words[start], counters[start], index - start)
            start = index
