"""Tests reading user-supplied files of any size, and with invalid content."""

import json
from pathlib import Path

import pytest

from adapters.shared.command_line import Failure
from adapters.shared.input_files import FileError, read_json, read_text
from adapters.tools.lab.file import LabError, load
from adapters.tools.migration.report_files import read_ps, read_report

LAB = '[lab]\nname = "büro"\n'
REPORT = json.dumps({"Router": {"Name": "7e:00:00:00:00:01", "NickName": "büro", "Port": 6783}}, ensure_ascii=False)
PS = "weave:expose 7e:00:00:00:00:01\n0123456789ab 7e:00:00:00:00:02 10.32.0.1/12\n"
ENCODINGS = ["utf-8", "utf-8-sig"]
DEEP = "[" * 100_000 + "]" * 100_000


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "file"


@pytest.mark.parametrize("encoding", ENCODINGS)
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_files_are_read_with_or_without_a_byte_order_mark_and_with_any_line_ending(
    path: Path, encoding: str, end: str
) -> None:
    path.write_bytes(LAB.replace("\n", end).encode(encoding))
    assert read_text(path, 100) == LAB
    path.write_bytes(REPORT.replace("\n", end).encode(encoding))
    assert read_report(path).nickname == "büro"
    path.write_bytes(PS.replace("\n", end).encode(encoding))
    assert [container.name for container in read_ps(path)] == ["weave:expose", "0123456789ab"]


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "utf-32"])
def test_other_encodings_are_never_misread(path: Path, encoding: str) -> None:
    path.write_bytes("password\n".encode(encoding))
    with pytest.raises(FileError, match="save it as UTF-8"):
        read_text(path, 100)


def test_invalid_utf_8_oversized_files_and_directories_are_refused(path: Path) -> None:
    path.write_bytes("name = 'büro'".encode("latin-1"))
    with pytest.raises(FileError, match=r"not valid UTF-8 \(see byte 9\)"):
        read_text(path, 100)
    with pytest.raises(FileError, match="more than 1000 bytes"):
        read_text(Path("/dev/zero"), 1_000)
    with pytest.raises(FileError, match="directory"):
        read_text(path.parent, 100)


def test_file_may_be_as_large_as_the_limit(path: Path) -> None:
    path.write_text("12345")
    assert read_text(path, 5) == "12345"
    with pytest.raises(FileError, match="more than 4 bytes"):
        read_text(path, 4)


@pytest.mark.parametrize("text", [DEEP, '{"Port": 1e999}', "[NaN]", "[-Infinity]", "9" * 10_000, "{", ""])
def test_malformed_or_pathological_json_is_refused(path: Path, text: str) -> None:
    with pytest.raises(FileError, match="not JSON: "):
        read_json(text)
    path.write_text(text)
    with pytest.raises(Failure, match="is not what 'weave report'"):
        read_report(path)


@pytest.mark.parametrize("text", [f"x = {DEEP}", f"x = {'9' * 10_000}", "x = 1e999", "x = inf", "[lab]\nname = nan"])
def test_pathological_lab_file_is_refused(path: Path, text: str) -> None:
    path.write_text(text)
    with pytest.raises(LabError):
        load(path)


def test_blank_lines_in_ps_output_are_ignored(path: Path) -> None:
    path.write_text(f"\n{PS}  \n\n")
    assert len(read_ps(path)) == 2


def test_error_names_the_field_that_a_report_lacks(path: Path) -> None:
    path.write_text(REPORT.replace("NickName", "Nick"))
    with pytest.raises(Failure, match="prints: it has no 'NickName'"):
        read_report(path)
