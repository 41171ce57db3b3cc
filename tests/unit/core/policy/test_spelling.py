"""Tests that a mistyped policy file is refused with the right spelling, and that other tools' output is accepted."""

import json
import re

import pytest

from core.policy.parse_network_policy import fail_closed_policy_of
from core.policy.parse_yaml import documents_of
from core.policy.registry import validated
from core.policy.spelling import KEYS_MAX, UNKNOWN_FIELDS_MAX, check_spelling
from core.policy.strict_reader import PolicyError

KEY, ANNOTATION = "owner", "owner: anna"
TYPES = "  policyTypes: [Ingress, Egress]"
FILE = f"""apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: db
  namespace: shop
  annotations:
    {ANNOTATION}
spec:
  podSelector: {{}}
{TYPES}
"""
NAMESPACE = "apiVersion: v1\nkind: Namespace\nmetadata:\n  name: shop\n"


def stored(text: str) -> dict[str, str]:
    return validated(tuple(map(json.dumps, documents_of(text.encode(), "file"))))


def warnings(text: str) -> list[str]:
    assert stored(text)
    return [warning for document in documents_of(text.encode(), "file") for warning in check_spelling(document)]


@pytest.mark.parametrize(
    "word", ["apiVersion", "kind", "metadata", "name", "namespace", "annotations", "spec", "policyTypes"]
)
def test_any_slip_of_one_key_is_refused_with_the_right_spelling(word: str) -> None:
    for index, letter in enumerate(word):
        head, tail = word[:index], word[index + 1 :]
        slips = [head + typed + tail for typed in ("", "x", letter * 2, letter.swapcase())]
        for slip in (*slips, head + tail[:1] + letter + tail[1:]):
            if slip != word:
                with pytest.raises(PolicyError, match=f"write .*{word}"):
                    stored(FILE.replace(f"{word}:", f"{slip}:"))


@pytest.mark.parametrize(
    ("right", "wrong", "advice"),
    [
        (ANNOTATION, f"- {ANNOTATION}", "expected lines such as 'key: value'"),
        ("  annotations", "  labels:\n   annotations", "'annotations' belongs under metadata"),
        ("  annotations", "annotations", "'annotations' belongs under metadata"),
        (TYPES, "  namespace: shop", "'namespace' belongs under metadata"),
        (TYPES, TYPES.strip(), "'policyTypes' belongs under spec"),
        (TYPES, "policyType: [Egress]", "'policyTypes' belongs under spec"),
        (TYPES, "ports: [{port: 80}]", "'ports' belongs in a rule"),
        ("kind: ", "kind:\u00a0", "line 2 has a no-break space"),
        (FILE, "name: shop\nservices: {}", "looks like a Compose file"),
        (FILE, "kind: List\nitem: []", "write 'items'"),
        (FILE, f"{NAMESPACE}labels: {{team: a}}", "'labels' belongs under metadata"),
        (FILE, f"{NAMESPACE}  labels: {{weave/allow-forwarding: true}}", "the label weavenet/allow-forwarding"),
    ],
)
def test_a_misplaced_field_or_a_similar_key_is_refused(right: str, wrong: str, advice: str) -> None:
    with pytest.raises(PolicyError, match=re.escape(advice)):
        stored(FILE.replace(right, wrong))


@pytest.mark.parametrize(
    ("right", "odd", "warning"),
    [
        ("namespace: shop", "description: ours", "the unknown field 'description' under metadata is ignored"),
        (TYPES, "x-owner: anna", "the unknown field 'x-owner' at the top level is ignored"),
        ("namespace: shop", "labels: {namespace: shop}", "is in the namespace default"),
        (TYPES, "  egress: []", "'egress' restricts nothing, because policyTypes lacks Egress"),
        (TYPES, "  policyTypes: [Ingress]\n  egress: []", "policyTypes lacks Egress"),
        (TYPES, "  policyTypes: [Egress]\n  ingress: []", "policyTypes lacks Ingress"),
        (TYPES, "  policyTypes: [Ingress]\n  egress: [{}]", "policyTypes lacks Egress"),
    ],
)
def test_what_has_no_effect_is_accepted_with_a_warning(right: str, odd: str, warning: str) -> None:
    (text,) = warnings(FILE.replace(right, odd))
    assert warning in text


@pytest.mark.parametrize("version", ["projectcalico.org/v3", "crd.antrea.io/v1beta1", "[networking.k8s.io/v1]"])
def test_a_policy_of_another_program_is_refused_for_its_api_version(version: str) -> None:
    foreign = FILE.replace("networking.k8s.io/v1", version).replace("podSelector: {}", "selector: app == 'db'")
    with pytest.raises(PolicyError, match=r"apiVersion must be networking\.k8s\.io/v1, not "):
        warnings(foreign)


def test_rules_need_no_policy_types() -> None:
    assert warnings(FILE.replace(TYPES, "  ingress: []\n  egress: [{}]")) == []


def test_the_metadata_of_other_tools_is_accepted_silently() -> None:
    metadata = f"""{ANNOTATION}
    kubectl.kubernetes.io/last-applied-configuration: '{{"annotations": {{"{KEY}": "all"}}}}'
    meta.helm.sh/release-namespace: shop
    weave.example.com/maintenance: all
    example.com/interfaces: all
  labels: {{weave-internal: "true", name: weave-net, tier: db, interface: eth0, namespace: shop}}
  managedFields: [{{fieldsV1: {{"f:{KEY}": {{}}}}}}]
  clusterName: ""
  creationTimestamp: null
status: {{}}"""
    text = FILE.replace(ANNOTATION, metadata)
    assert (warnings(text), stored(text)) == ([], stored(FILE))
    namespace = "  annotations: []\n  labels: {weavenet/allow-forwarding: true}\nspec: {finalizers: [kubernetes]}"
    assert warnings(NAMESPACE + namespace) == []


@pytest.mark.parametrize("key", ["coreweave.com/allow-forwarding", "example.net/allow-forwarding"])
def test_a_key_in_another_domain_is_not_a_typing_mistake(key: str) -> None:
    assert warnings(FILE.replace(KEY, key)) == []
    assert warnings(f"{NAMESPACE}  labels: {{{key}: all}}") == []


def test_a_policy_that_exists_already_is_not_checked() -> None:
    (document,) = documents_of(FILE.replace("annotations", "anotations").encode(), "file")
    assert fail_closed_policy_of(document).problem == ""


def test_the_comparisons_are_limited() -> None:
    with pytest.raises(PolicyError, match="21 unknown fields at the top level"):
        stored(FILE + "".join(f"x{number}: y\n" for number in range(UNKNOWN_FIELDS_MAX + 1)))
    others = "".join(f"x{number}: y\n    " for number in range(KEYS_MAX))
    assert warnings(f"{NAMESPACE}  labels:\n    {others}weave/allow-forwarding: true") == []
