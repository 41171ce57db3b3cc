"""Tests which iptables rules count as Weave Net's."""

from adapters.shared.weave_net import firewall


def test_the_final_drop_rule_is_removed_only_together_with_weave_npc() -> None:
    def deleted(*lines: str) -> list[str]:
        commands = firewall.removals("\n".join(("*filter", *lines)), bridge="weave", docker_bridge="docker0", port=6783)
        return [args[-1] for args in commands if args[2] == "-D"]

    drop = "-A FORWARD -o weave -j DROP"
    assert deleted(drop) == []
    assert deleted(":WEAVE-NPC - [0:0]", "-A FORWARD -o weave -j WEAVE-NPC", drop) == ["WEAVE-NPC", "DROP"]
