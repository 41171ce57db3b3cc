"""Checks that every class, field and enum value in the recordings of a release can still be read."""

from dataclasses import fields, is_dataclass, replace
from enum import Enum
from pathlib import Path
from typing import get_args, get_type_hints

from core.containers.description import Description
from core.effects import Effect
from core.formats.recording import Record
from core.formats.serialization import codec_of
from core.formats.stored_names import DROPPED_FIELDS, stored_field, stored_name
from core.kernel.objects import EspAssociation, EspCipher


def stored_names() -> set[str]:
    names, seen, pending = set(), set(), [Record, Effect]
    while pending:
        kind = pending.pop()
        pending += get_args(kind)
        if not isinstance(kind, type) or kind in seen:
            continue
        seen.add(kind)
        if issubclass(kind, Enum):
            names |= {f"{stored_name(kind)} = {member.value}" for member in kind}
        elif is_dataclass(kind) or hasattr(kind, "_fields"):
            own = [field.name for field in fields(kind)] if is_dataclass(kind) else kind._fields
            names |= {stored_name(kind), *(f"{stored_name(kind)} {stored_field(name)}" for name in own)}
            names |= {f"{stored_name(kind)} {name}" for name in DROPPED_FIELDS.get(kind.__name__, ())}
            pending += map(get_type_hints(kind).get, own)
    return names


def test_no_stored_name_of_a_release_was_renamed_or_removed() -> None:
    released = Path(__file__).with_name("stored_names-0.7.1.txt").read_text("utf-8").splitlines()
    assert set(released) - stored_names() == set()


def test_description_of_0_8_0_is_read_without_its_dropped_fields() -> None:
    recorded = {
        "id": "c",
        "name": "web",
        "state": "ready",
        "service": "web",
        "group": "",
        "reserved": ["web.weave.local."],
    }
    assert codec_of(Description).typed(recorded) == Description("c", "web", "ready", service="web")


def test_association_that_was_recorded_without_a_cipher_has_aes_gcm() -> None:
    codec = codec_of(EspAssociation)
    aes = EspAssociation("10.0.0.9", True, 0x1000, 6784, "s", 0, from_dialler=True)
    recorded = {"address": "10.0.0.9", "is_inbound": True, "spi": 0x1000, "port": 6784, "session": "s", "epoch": 0}
    assert codec.typed({**recorded, "from_dialler": True, "size_bytes": 0}) == aes
    chacha = replace(aes, cipher=EspCipher.CHACHA20_POLY1305)
    assert codec.typed(codec.plain(chacha)) == chacha
