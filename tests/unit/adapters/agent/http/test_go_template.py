"""Tests the Go template interpreter behind `weave report -f`."""

import re

import pytest

from adapters.agent.http import go_template as limits
from adapters.agent.http.go_template import TEMPLATE_SIZE_MAX, TemplateError, render

DATA = {
    "Version": "0.1",
    "Router": {"Name": "n", "Targets": ["a", "b"], "Peers": [{"Name": "p", "Up": True}, {"Name": "q", "Up": False}]},
    "IPAM": {"DefaultSubnet": "10.32.0.0/12", "Free": 3, "None": None, "Empty": []},
}


@pytest.mark.parametrize(
    ("template", "text"),
    [
        ("plain", "plain"),
        ("{{.Version}}", "0.1"),
        ("{{ .Router.Name }}", "n"),
        (r"{{range .Router.Targets}}{{.}}{{`\n`}}{{end}}", r"a\nb\n"),
        ('{{range .Router.Targets}}{{.}}{{"\\n"}}{{end}}', "a\nb\n"),
        ("{{range $i, $x := .Router.Targets}}{{$i}}={{$x}} {{end}}", "0=a 1=b "),
        ("{{range .IPAM.Empty}}x{{else}}none{{end}}", "none"),
        ("{{range .Router.Peers}}{{if .Up}}{{.Name}}{{end}}{{end}}", "p"),
        ("{{range .Router.Peers}}{{$.Version}}{{end}}", "0.10.1"),
        ("{{with .Router}}{{.Name}}{{end}}", "n"),
        ("{{with .IPAM.None}}x{{else}}{{.Version}}{{end}}", "0.1"),
        ("{{if eq (len .Router.Peers) 2}}two{{else}}other{{end}}", "two"),
        ("{{if gt .IPAM.Free 5}}a{{else if gt .IPAM.Free 2}}b{{else}}c{{end}}", "b"),
        ("{{if and .IPAM.Free (not .IPAM.Empty)}}y{{end}}", "y"),
        ("{{len .Router.Targets}}", "2"),
        ("{{index .Router.Targets 1}}", "b"),
        ("{{(index .Router.Peers 0).Name}}", "p"),
        ("{{json .Router.Targets}}", '["a","b"]'),
        ("{{.Router.Targets}}", "[a b]"),
        ('{{printf "%-4s|%3d|%q" .Router.Name .IPAM.Free .Version}}', 'n   |  3|"0.1"'),
        ("{{.Version | printf `%s!`}}", "0.1!"),
        ("{{$x := .Version}}{{$x}}", "0.1"),
        ("a {{- .Version -}} b", "a0.1b"),
        ("{{/* nothing */}}x", "x"),
        ("{{.IPAM.None}}", "<nil>"),
    ],
)
def test_template_output_matches_go(template: str, text: str) -> None:
    assert render(template, DATA) == text


@pytest.mark.parametrize(
    ("template", "message"),
    [
        ("{{.Nonsense}}", "can't evaluate field Nonsense"),
        ("{{.Router.Name.X}}", "can't evaluate field X"),
        ("{{range .Router.Targets}}", "has no {{end}}"),
        ("{{end}}", "unexpected {{end}}"),
        ("{{range .Version}}x{{end}}", "can't iterate"),
        ("{{nonsense .Version}}", 'function "nonsense" not defined'),
        ("{{$x}}", "undefined variable"),
        ("{{index .Router.Targets 9}}", "error calling index"),
        ("{{len 3}}", "error calling len"),
        ("{{(.Version}}", "unclosed left paren"),
        ("{{", "unclosed action"),
        ("{{.Version | }}", "missing value"),
        ("{{~}}", "unexpected '~'"),
        ("x" * (TEMPLATE_SIZE_MAX + 1), "template is too long"),
        ("{{if .Version}}" * 100, "nested"),
        ("{{range $.Router.Targets}}" * 40 + "x" + "{{end}}" * 40, "steps"),
        ('{{$x := "xxxxxxxx"}}' + "{{$x = print $x $x}}" * 25, "characters of intermediate values"),
        ('{{printf "%0099999999d" 1}}', "wider than"),
        ('{{printf "%.99999999f" 1}}', "wider than"),
    ],
)
def test_invalid_template_raises_an_error_that_names_the_cause(template: str, message: str) -> None:
    with pytest.raises(TemplateError, match=re.escape(message)):
        render(template, DATA)


LARGE = {"Peers": [{"Name": f"n{number}", "Links": [{"Up": True, "At": "10.0.0.1"}] * 50} for number in range(300)]}
ARGUMENTS = " 0" * 3_000


@pytest.mark.parametrize(
    "template",
    [
        "{{range $.Peers}}" * 6 + f"{{{{or{ARGUMENTS}}}}}" + "{{end}}" * 6,
        "{{range $.Peers}}{{range $.Peers}}{{eq $.Peers $.Peers}}{{end}}{{end}}",
        "{{range $.Peers}}{{range $.Peers}}{{end}}{{end}}" * 100,
        f"{{{{range $.Peers}}}}{{{{print{' $' * 3_000}}}}}{{{{end}}}}",
        f"{{{{range $.Peers}}}}{{{{$x := json $}}}}{{{{end}}}}{ARGUMENTS}",
        f'{{{{$x := "%1000d"}}}}{"{{$x = print $x $x}}" * 20}{{{{printf $x 1}}}}',
        f'{{{{$x := "%v%v%v%v"}}}}{"{{$x = print $x $x}}" * 20}{{{{printf $x 1}}}}',
        "{{" * 30_000,
    ],
)
def test_expensive_template_is_aborted_by_the_resource_limits(template: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "STEPS_MAX", limits.STEPS_MAX // 50)
    monkeypatch.setattr(limits, "GENERATED_SIZE_MAX", limits.GENERATED_SIZE_MAX // 50)
    with pytest.raises(TemplateError):
        render(template, LARGE)


@pytest.mark.parametrize(
    ("template", "message"),
    [
        ("{{" + "(" * 1_000 + "1" + ")" * 1_000 + "}}", "parentheses nested"),
        ("{{if .Version}}" + "{{else if .Version}}" * 3_000 + "{{end}}", "'else if'"),
        ("{{" + "9" * 5_000 + "}}", "bad number"),
    ],
)
def test_excessive_nesting_and_overlong_numbers_are_rejected(template: str, message: str) -> None:
    with pytest.raises(TemplateError, match=message):
        render(template, DATA)


def test_all_connections_of_a_large_network_can_be_listed() -> None:
    template = "{{range .Peers}}{{$name := .Name}}{{range .Links}}{{if .Up}}{{$name}} {{.At}};{{end}}{{end}}{{end}}"
    assert render(template, LARGE).count(";") == 15_000


def test_disabled_report_section_evaluates_to_nil() -> None:
    template = "{{if .DNS}}on{{else}}off{{end}} {{.DNS}} {{with .DNS}}{{.Domain}}{{end}}"
    assert render(template, DATA, ("DNS",)) == "off <nil> "
    with pytest.raises(TemplateError, match="can't evaluate field Domain"):
        render("{{.DNS.Domain}}", DATA, ("DNS",))
    with pytest.raises(TemplateError, match="can't evaluate field DNS"):
        render("{{.Router.DNS}}", DATA, ("DNS",))
