"""Symbolic links."""

import os

import fsspec
import pytest


@pytest.fixture
def run(fs, home):
    """A directory with a link to a directory outside it."""
    fs.pipe({f"{home}/step9/model": b"w", f"{home}/run/log": b""})
    fs.symlink("../step9", f"{home}/run/latest")
    return f"{home}/run"


def test_reads_and_writes(fs, home, run):
    model = f"{run}/latest/model"
    assert fs.isdir(f"{run}/latest") and fs.islink(f"{run}/latest")
    assert fs.ls(f"{run}/latest", detail=False) == fs.glob(f"{run}/*/model") == [model]
    assert fs.read_files([model]) == [fs.cat(model)] == [b"w"]

    fs.makedirs(f"{run}/latest", exist_ok=True)
    fs.pipe(f"{run}/latest/d/new", b"n")
    with fs.open(model, "ab") as file:
        file.write(b"+")
    fs.mv(f"{run}/latest/*", f"{run}/latest/d", recursive=True)
    fs.rm(f"{run}/latest/d/n*")
    assert fs.cat(fs.find(f"{home}/step9")) == {f"{home}/step9/d/model": b"w+"}

    fs.symlink("../step9/d", f"{run}/next")
    fs.mv(f"{run}/next", f"{run}/latest")
    assert fs.cat(model) == b"w+"


def test_walks_end(fs, run):
    for name, target in {"latest/back": run, "here": ".", "loop": "loop", "broken": "none"}.items():
        fs.symlink(target, f"{run}/{name}")
    with pytest.warns(UserWarning, match="cannot follow"):
        found = {name.removeprefix(run): info["type"] for name, info in fs.find(run, detail=True).items()}
    links = dict.fromkeys(["/latest/back", "/here", "/loop", "/broken"], "link")
    assert found == {"/log": "file", "/latest/model": "file", **links}
    with pytest.raises(FileNotFoundError):
        fs.ls(f"{run}/broken")


@pytest.mark.parametrize("maxdepth", [None, 5])
@pytest.mark.parametrize("suffix", ["", "/latest", "/latest/", "/*", "/**"])
def test_removals_stop_at_links(fs, home, run, suffix, maxdepth):
    fs.rm(run + suffix, recursive=True, maxdepth=maxdepth)
    assert not fs.islink(f"{run}/latest") and fs.cat(f"{home}/step9/model") == b"w"


def test_move_to_another_store(fs, home, run, control):
    control(f"mount?path={home}/other")
    fs.mv(run, f"{home}/other/run")
    assert fs.islink(f"{home}/other/run/latest") and fs.cat(f"{home}/step9/model") == b"w"


@pytest.mark.parametrize("action, exists", [("cat", True), ("rm", False), ("touch", True), ("mkdir", True)])
def test_links_that_only_the_store_has(fs, home, action, exists):
    under = os.environ["TEST_UNDER"] + home
    os.mkdir(f"{under}/real")
    os.chmod(f"{under}/real", 0o777)
    os.symlink("real", f"{under}/second")
    os.symlink("real/../second", f"{under}/first")
    if action in ("cat", "rm"):
        open(f"{under}/real/f", "w").close()
    getattr(fs, action)(f"{home}/first/f")
    assert os.path.exists(f"{under}/real/f") == exists


def test_moves_keep_the_only_copy(fs, home, control):
    control(f"mount?path={home}/other")
    fs.pipe({f"{home}/src/sub/f": b"1", f"{home}/other/src/g": b""})
    fs.symlink(f"{home}/src/sub", f"{home}/other/src/sub")
    fs.symlink("src/sub/f", f"{home}/link")
    with pytest.raises(NotADirectoryError):
        fs.mv(f"{home}/src", f"{home}/other", recursive=True)
    with pytest.raises(OSError, match="would replace"):
        fs.mv(f"{home}/link", f"{home}/src/sub/f")
    assert fs.cat(f"{home}/src/sub/f") == b"1"


def test_unreachable_target(fs, home, run):
    fs.mkdir(f"{home}/private/part")
    fs.chmod(f"{home}/private", 0o600)
    fs.symlink("../private/part", f"{run}/part")
    with pytest.warns(UserWarning, match="cannot follow"), pytest.raises(PermissionError):
        fs.find(run)
    fs.chmod(f"{home}/private", 0o700)


def test_planted_link(fs, home, run, control):
    fs.chmod(run, 0o1777)
    control(f"symlink?target=../step9&path={run}/x")  # as another user
    for change in (
        lambda: fs.rm(f"{run}/x/*"),
        lambda: fs.rm(f"{run}/x/model", recursive=True, maxdepth=1),
        lambda: fs.mv(f"{run}/x/*", run),
        lambda: fs.open(f"{run}/x/model", "ab"),
    ):
        with pytest.raises(PermissionError):
            change()


def test_invalidating_the_target(fs, home, run):
    assert fs.cat(f"{run}/latest/*") == {f"{run}/latest/model": b"w"}
    with open(f"{os.environ['TEST_UNDER']}{home}/step9/model", "w") as file:
        file.write("new")
    fs.invalidate_cache(f"{home}/step9")
    assert fs.cat(f"{run}/latest/model") == b"new"


@pytest.mark.parametrize("suffix, copy", [("", "latest/model"), ("/", "model"), ("/*", "model")])
@pytest.mark.parametrize("action", ["get", "cp"])
def test_link_switched_during_a_copy(fs, home, run, tmp_path, monkeypatch, action, suffix, copy):
    fs.pipe(f"{home}/step10/model", b"other")
    fs.symlink("../step10", f"{run}/next")
    expand = fs._expand_path

    async def expand_and_switch(*args, **kwargs):
        monkeypatch.undo()
        paths = await expand(*args, **kwargs)
        await fs._mv(f"{run}/next", f"{run}/latest")
        return paths

    monkeypatch.setattr(fs, "_expand_path", expand_and_switch)
    store, out = (fs, home) if action == "cp" else (fsspec.filesystem("file"), str(tmp_path))
    getattr(fs, action)(f"{run}/latest{suffix}", out, recursive=True)
    assert store.cat(f"{out}/{copy}") == b"w" and fs.cat(f"{run}/latest/model") == b"other"
