"""Careless calls, outages, and other programs that use the under store."""

import mmap
import os
from pathlib import Path

import pytest

from forebay import ForebayFileSystem
from forebay._order import resolve
from forebay._transport import Credentials


def tree(fs, home):
    return {name.removeprefix(home): fs.cat_file(name) for name in fs.find(home)}


def test_moves_lose_nothing(fs, home):
    a, b, before = f"{home}/a", f"{home}/b", {"/a": b"A", "/b": b"B", "/d/x": b"X"}
    fs.pipe({home + name: content for name, content in before.items()})
    fs.mv(f"{home}/*", f"{home}/")
    fs.mv([a], [f"{home}/./a"])
    for targets in [b, a], [f"{home}/c"], [f"{home}/c"] * 2:
        with pytest.raises(ValueError):
            fs.mv([a, b], targets)
    assert tree(fs, home) == before
    fs.mv(f"{home}/*", f"{home}/d", recursive=True)
    assert tree(fs, home) == {"/d/a": b"A", "/d/b": b"B", "/d/x": b"X"}


def test_move_between_under_stores(fs, home, control):
    control(f"mount?path={home}/other")
    fs.pipe({f"{home}/d/f[1]": b"1", f"{home}/d/e/f": b"2", f"{home}/g": b"3"})
    fs.mv([f"{home}/d", f"{home}/g"], f"{home}/other")
    assert tree(fs, home) == {"/other/d/f[1]": b"1", "/other/d/e/f": b"2", "/other/g": b"3"}


def test_move_keeps_a_directory_private(fs, home, control):
    control(f"mount?path={home}/other")
    fs.pipe(f"{home}/d/f", b"1")
    fs.chmod(f"{home}/d", 0o700)
    fs.mv(f"{home}/d", f"{home}/other/d", recursive=True)
    assert fs.info(f"{home}/other/d")["mode"] & 0o777 == 0o700


def test_move_spares_a_file_that_is_being_written(fs, home, control):
    control(f"mount?path={home}/other")
    with open(f"{os.environ['TEST_UNDER']}{home}/f", "wb", buffering=0) as file:
        file.write(b"old")
        assert fs.cat(f"{home}/f") == b"old"
        with pytest.raises(OSError) as raised:
            fs.mv(f"{home}/f", f"{home}/other/f")
        assert raised.value.kind == "INCOMPLETE"
        file.write(b" and new")
    fs.mv(f"{home}/f", f"{home}/other/f")
    assert tree(fs, home) == {"/other/f": b"old and new"}


def test_move_reads_the_store(fs, home, control):
    control(f"mount?path={home}/other")
    stored = Path(f"{os.environ['TEST_UNDER']}{home}/f")
    stored.write_bytes(b"v0")
    with stored.open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
        memory[:] = b"v1"
        assert fs.cat(f"{home}/f") == b"v1"
        memory[:] = b"v2"  # A write to a dirty page changes none of the file's times.
    fs.mv(f"{home}/f", f"{home}/other/f")
    assert tree(fs, home) == {"/other/f": b"v2"}


def test_names_that_look_like_patterns(fs, home):
    fs.pipe({f"{home}/f[1]": b"literal", f"{home}/f1": b"other", f"{home}/d[1]/x": b""})
    assert fs.cat(f"{home}/f[1]") == b"literal"
    assert resolve(f"{home}/d[1]", fs)[1] == [f"{home}/d[1]/x"]
    fs.rm([f"{home}/f[1]", f"{home}/d[1]"], recursive=True)
    assert tree(fs, home) == {"/f1": b"other"}


@pytest.mark.parametrize("method", ["glob", "find", "du", "walk", "isfile", "isdir"])
def test_outage_is_not_an_empty_directory(method):
    down = ForebayFileSystem("127.0.0.1:1", timeout=0.01)
    with pytest.raises(ConnectionError):
        list(getattr(down, method)("/d/*" if method == "glob" else "/d"))


def test_wrong_cluster(fs, home):
    with pytest.raises(ValueError, match="not on this file system"):
        fs.rm(f"forebay://elsewhere:1{home}", recursive=True)
    with pytest.raises(TypeError, match="did you mean 'masters'"):
        ForebayFileSystem(master="elsewhere:1")


def test_removal_of_unseen_entries(fs, home):
    under = Path(os.environ["TEST_UNDER"] + home, "d")
    fs.pipe(f"{home}/d/seen", b"")
    fs.ls(f"{home}/d")
    (under / "unseen").mkdir(0o700)
    (under / "unseen/f").touch()
    with pytest.raises(PermissionError):
        fs.rm(f"{home}/d", recursive=True)
    (under / "unseen").chmod(0o777)
    fs.rm(f"{home}/d", recursive=True)
    assert not under.exists()


def test_another_program(fs, home):
    under = Path(os.environ["TEST_UNDER"] + home)
    fs.pipe(f"{home}/changed", b"old")
    fs.ls(home)
    for name in "changed", "created", "listed":
        (under / name).write_bytes(b"theirs")
        (under / name).chmod(0o666)
    for name in "changed", "created":
        with fs.open(f"{home}/{name}", "ab") as f:
            f.write(b"+")
        assert (under / name).read_bytes() == b"theirs+"
    assert f"{home}/listed" in fs.ls(home, detail=False, refresh=True)


def test_token_file_from_windows(tmp_path):
    file = tmp_path / "token"
    credentials = Credentials(None, None, str(file), None)
    file.write_text("secret\r\n", encoding="utf-8-sig")
    assert credentials.read()[1] == "secret"

    file.write_text("secret", encoding="utf-16")
    with pytest.raises(OSError, match="UTF-8"):
        credentials.read()
