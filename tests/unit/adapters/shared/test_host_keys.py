"""Tests the files of the network lock."""

import json
import stat
from pathlib import Path

import pytest

from adapters.shared.host_keys import (
    ACCESS_LIST,
    INVITATION,
    load_access_list,
    load_invitation,
    save_access_list,
    save_invitation,
)
from adapters.shared.join_token import Invitation
from core.membership.lock.saved_state import SavedAccessList

INVITED = Invitation(b"s" * 16, "ab" * 16)


def test_invitation_is_saved_privately_replaced_and_deleted(tmp_path: Path) -> None:
    data = tmp_path / "data"
    for invitation in (INVITED, INVITED._replace(secret=b"t" * 16)):
        save_invitation(data, invitation)
        assert load_invitation(data) == invitation
    assert [stat.S_IMODE(path.stat().st_mode) for path in (data, data / INVITATION)] == [0o700, 0o600]
    save_invitation(data, None)
    assert load_invitation(data) is None


def test_access_list_is_read_back_even_with_fields_of_a_later_version(tmp_path: Path) -> None:
    assert load_access_list(tmp_path) == SavedAccessList()
    saved, file = SavedAccessList(("a", "b"), (b"\0\xff",), "cd" * 16), tmp_path / ACCESS_LIST
    save_access_list(tmp_path, saved)
    file.write_text(json.dumps({**json.loads(file.read_text()), "later": 1}))
    assert load_access_list(tmp_path) == saved


@pytest.mark.parametrize("text", ["", "[]", "{}", '{"entries": 1, "admissions": [], "joined_with": ""}'])
def test_damaged_access_list_is_not_mistaken_for_an_empty_one(tmp_path: Path, text: str) -> None:
    (tmp_path / ACCESS_LIST).write_text(text)
    with pytest.raises(ValueError, match=r"not an access list|Expecting value"):
        load_access_list(tmp_path)
