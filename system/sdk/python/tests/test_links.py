"""Symbolic links."""

import os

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
