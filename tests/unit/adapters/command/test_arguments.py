"""Tests how arguments are parsed, and that every usage error says what was wrong."""

import os

import pytest

from adapters.command.arguments import Arguments
from adapters.command.cli import main
from adapters.command.help import usage_of

pytestmark = pytest.mark.usefixtures("no_agent_or_docker")


def test_options_may_stand_anywhere_and_values_may_look_like_options() -> None:
    parsed = Arguments("dns-add", ["--txt", "--ttl", "web", "--txt=a=b", "--txt", "", "-"])
    assert (parsed.operands, parsed.options) == (["web", "-"], {"--txt": ["--ttl", "a=b", ""]})


def test_both_spellings_of_an_option_have_one_name() -> None:
    assert Arguments("why", ["-v"]).options == Arguments("why", ["--verbose"]).options == {"--verbose": []}


@pytest.mark.parametrize(
    ("command_line", "problem"),
    [
        ("reset --froce", "reset: unknown option --froce (did you mean --force?)"),
        ("reset -force", "reset: unknown option -force (did you mean --force?)"),
        ("reset --force=true", "reset: --force takes no value"),
        ("reset now", "reset: unexpected argument 'now'"),
        ("stop --force", "stop: unknown option --force; this command has no options"),
        ("setup-cni --zzz", "setup-cni: unknown option --zzz"),
        ("attach web --mac", "attach: --mac requires a value: --mac <address>"),
        ("attach web db", "attach: unexpected argument 'db'"),
        ("connect", "connect: <peer> is missing"),
        ("connect a --replace", "connect: --replace must come before the peers"),
        ("dns-remove web -h=", "dns-remove: the value of -h is empty"),
        ("dns-add -h a", "dns-add: <container> or <ip> is missing"),
        ("dns-add 10.0.0.1 -h a -h b", "dns-add: -h can be used only once"),
        ("dns-add web 10.0.0.1", "dns-add: unexpected argument '10.0.0.1'"),
        ("dns-lookup --timeout 5 db", "dns-lookup: --timeout requires --wait"),
        ("revoke --acknowledge --force a", "revoke: --acknowledge cannot be combined with --force"),
        ("service", "service: the subcommand is missing; use export | import | bind | route | ls | rm"),
        ("service exprot", "service: unknown subcommand 'exprot' (did you mean export?)"),
        ("service export", "service export: <service> and <port> are missing"),
        ("service route a 80 b --to c", "service route: --to is an option of another subcommand"),
        ("policy drops --al", "policy drops: unknown option --al (did you mean --all?)"),
        ("ipam gc --dryrun", "ipam gc: unknown option --dryrun (did you mean --dry-run?)"),
        ("import --finsh", "import: unknown option --finsh (did you mean --finish?)"),
        ("import --clean --dead a", "import: --dead requires --finish or --revert"),
        ("import --finish a --dead b", "import: the hosts must follow --dead"),
        ("at -5m", "at: the subcommand is missing; use status | report | ps | why"),
        ("at -5m status -f x", "at status: -f applies only to report"),
        ("completion csh", "completion: there is no script for 'csh'; use bash | zsh | fish"),
        ("set", "set: name an option to change, or to reset with --unset"),
        ("set-password hunter2", "set-password: too many arguments"),
        ("set-password --pasword=hunter2", "set-password: unknown option --pasword (did you mean --password?)"),
    ],
)
def test_a_usage_error_says_what_was_wrong(
    monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str], command_line: str, problem: str
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    assert main(command_line.split()) == 1
    assert capfd.readouterr() == ("", f"weave {problem}\n{usage_of(command_line.split()[0])}")
