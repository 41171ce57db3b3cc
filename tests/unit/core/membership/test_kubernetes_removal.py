"""Tests which evidence counts as the removal of weavenet from a cluster."""

import pytest

from core.membership.kubernetes_removal import INSTALLED, ORPHAN, TOGETHER_S, deletes_pods, why_kept


def test_a_daemon_set_that_is_deleted_without_its_pods_does_not_count() -> None:
    assert deletes_pods("DELETED", is_terminating=False, finalizers=())
    assert deletes_pods("MODIFIED", is_terminating=True, finalizers=("foregroundDeletion",))
    assert not deletes_pods("MODIFIED", is_terminating=False, finalizers=())
    assert not deletes_pods("DELETED", is_terminating=True, finalizers=(ORPHAN,))


def test_a_node_is_cleaned_if_permissions_and_config_map_are_gone_together() -> None:
    assert why_kept(has_lost_permissions=True, config_map_deleted_s=0.0, now_s=TOGETHER_S) == ""


def test_a_node_is_kept_while_its_permissions_may_remain() -> None:
    assert "RBAC" in why_kept(has_lost_permissions=False, config_map_deleted_s=0.0, now_s=1.0)


@pytest.mark.parametrize("deleted_s", [None, 0.0])
def test_a_node_is_kept_if_the_config_map_remains_or_was_deleted_long_before(deleted_s: float | None) -> None:
    assert INSTALLED in why_kept(has_lost_permissions=True, config_map_deleted_s=deleted_s, now_s=TOGETHER_S + 1)
