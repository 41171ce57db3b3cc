"""Tests the parsing of a CNI invocation, and the error codes for invalid ones."""

import pytest

from adapters.agent.runtimes.cni.request import BAD_JSON, BAD_VARIABLE, INCOMPATIBLE, Call, CniError, parse
from adapters.agent.runtimes.cni.versions import NEWEST, OLDEST


@pytest.mark.parametrize(
    ("body", "code"),
    [
        (b"\n\n{}", BAD_VARIABLE),
        (b"CNI_COMMAND=ADD\n\n", BAD_JSON),
        (b"CNI_COMMAND=ADD\n\n[]", BAD_JSON),
        (b"CNI_COMMAND=ADD\n\n\xff", BAD_JSON),
        pytest.param(b"CNI_COMMAND=ADD\n\n" + b"[" * 100_000, BAD_JSON, id="nested"),
        (b'CNI_COMMAND=ADD\n\n{"cniVersion": "9.0.0"}', INCOMPATIBLE),
        (b'CNI_COMMAND=ADD\n\n{"cniVersion": ["1.0.0"]}', INCOMPATIBLE),
    ],
)
def test_invalid_invocation_gets_the_error_code_of_the_specification(body: bytes, code: int) -> None:
    with pytest.raises(CniError) as error:
        parse(body)
    assert error.value.code == code


def test_configuration_may_contain_empty_lines_and_arguments_may_contain_equals_signs() -> None:
    parsed = parse(b'CNI_COMMAND=ADD\nCNI_ARGS=A=b=c;flag;IP=\n\n{\n\n"NAME": "pods"}')
    assert (parsed.network, parsed.version, parsed.arguments) == ("pods", OLDEST, {"A": "b=c", "IP": ""})


@pytest.mark.parametrize(
    ("field", "variable", "valid", "invalid"),
    [
        ("ifname", "CNI_IFNAME", "e" * 15, ("", "e" * 16, "é" * 8, "..", "a/b", "a:1", "a b")),
        ("container", "CNI_CONTAINERID", "a_b.c-1", ("", "-a", "../a")),
        ("netns", "CNI_NETNS", "/run/netns/a", ("", "netns/a")),
    ],
)
def test_variables_are_validated_when_they_are_used(
    field: str, variable: str, valid: str, invalid: tuple[str, ...]
) -> None:
    assert getattr(Call("ADD", {variable: valid}, {}, NEWEST), field) == valid
    for value in invalid:
        with pytest.raises(CniError, match=f"invalid {variable}" if value else f"{variable} is missing"):
            getattr(Call("ADD", {variable: value}, {}, NEWEST), field)
