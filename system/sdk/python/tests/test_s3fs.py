"""Compares Forebay with s3fs, each on a bucket of a real S3 server."""

import os
import random
import uuid

import pytest
import s3fs

from forebay import ForebayFileSystem

DIRECTORIES = ["", "/d", "/d/e f", "/k=1"]
FILES = [f"{directory}/{name}" for directory in DIRECTORIES for name in ("a.txt", "b+%20é.bin")]


@pytest.fixture
def s3():
    endpoint, key, secret = os.environ["TEST_S3"].split()
    return s3fs.S3FileSystem(endpoint_url=endpoint, key=key, secret=secret, use_listings_cache=False)


def write(fs, path, mode, data):
    with fs.open(path, mode) as file:
        return file.write(data), file.tell()


def read(fs, path, offset):
    with fs.open(path) as file:
        return file.seek(offset), file.readline(), file.read(7), file.tell(), file.seek(0, 2), file.read()


def summary(info):
    return info["name"], info["type"], info["size"]


def random_calls(rng):
    """Returns a call of each kind, as a function of a file system and its root."""
    (file, other), directory = rng.sample(FILES, 2), rng.choice(DIRECTORIES)
    either, depth = rng.choice([file, directory, "/missing"]), rng.choice([None, 1, 2])
    data = bytes(rng.choices(b"abc\n", k=rng.randrange(20, 200)))
    start, end = rng.choice([None, 0, 3, -15]), rng.choice([None, 1000, -2])
    pattern = rng.choice(["/*", "/**", "/*/*.txt", "/**/b*", "/[ad]*", "/?.txt"])
    return {
        f"pipe {file}": lambda fs, root: fs.pipe_file(root + file, data) and None,
        f"write {other}": lambda fs, root: write(fs, root + other, "wb", data),
        f"append {file}": lambda fs, root: write(fs, root + file, "ab", data),
        f"create {file}": lambda fs, root: write(fs, root + file, "xb", data),
        f"cp {file} {other}": lambda fs, root: fs.cp_file(root + file, root + other),
        f"mv {other} {file}": lambda fs, root: fs.mv(root + other, root + file),
        f"rm {file}": lambda fs, root: fs.exists(root + file) and fs.rm_file(root + file),
        f"cat {file} {start} {end}": lambda fs, root: fs.cat_file(root + file, start=start, end=end),
        f"read {other}": lambda fs, root: read(fs, root + other, 5),
        f"info {either}": lambda fs, root: summary(fs.info(root + either)),
        f"test {either}": lambda fs, root: [test(root + either) for test in (fs.exists, fs.isdir, fs.isfile)],
        f"ls {either}": lambda fs, root: sorted(map(summary, fs.ls(root + either, detail=True))),
        f"find {either} {depth}": lambda fs, root: sorted(fs.find(root + either, maxdepth=depth)),
        f"glob {directory}{pattern}": lambda fs, root: fs.glob(root + directory + pattern),
        f"walk {directory}": lambda fs, root: sorted((at, sorted(d), sorted(f)) for at, d, f in fs.walk(root + directory)),
        f"du {directory}": lambda fs, root: fs.du(root + directory),
    }


def outcome(call, fs, root):
    try:
        return repr(call(fs, root)).replace(root, "")
    except (FileNotFoundError, FileExistsError) as e:
        return "missing" if isinstance(e, FileNotFoundError) else "exists"


@pytest.mark.parametrize("form", ["/bucket", "bucket", "{master}/bucket"])
def test_random_calls(fs, s3, form):
    name, rng = uuid.uuid4().hex, random.Random(form)
    ours = f"{form}/{name}".format(master=os.environ["FOREBAY_MASTERS"].split(",")[0])
    theirs = f"{os.environ['TEST_OTHER_BUCKET']}/{name}"
    for directory in DIRECTORIES:  # S3 has no empty directories.
        fs.touch(f"{ours}{directory}/keep")
        s3.touch(f"{theirs}{directory}/keep")

    for _ in range(150):
        what, call = rng.choice(list(random_calls(rng).items()))
        assert outcome(call, fs, ours) == outcome(call, s3, theirs), what

    def contents(fs, root):
        return fs.cat(fs.find(root))

    assert outcome(contents, s3, f"{os.environ['TEST_BUCKET']}/{name}") == outcome(contents, s3, theirs)


@pytest.mark.parametrize("how", ["everything", "tree", "file", "refresh"])
def test_changes_by_another_program(s3, how):
    """The bucket's mount never syncs by itself."""
    fs, name = ForebayFileSystem(skip_instance_cache=True), uuid.uuid4().hex
    ours, theirs = f"/bucket/{name}", f"{os.environ['TEST_BUCKET']}/{name}"
    s3.pipe({f"{theirs}/d/changed": b"old", f"{theirs}/d/removed": b""})
    before = fs.find(ours, refresh=True)
    assert fs.cat(f"{ours}/d/changed") == b"old"

    s3.pipe({f"{theirs}/d/changed": b"newer", f"{theirs}/d/created": b""})
    s3.rm_file(f"{theirs}/d/removed")
    assert fs.find(ours) == before

    if how != "refresh":
        fs.invalidate_cache({"everything": None, "tree": ours, "file": f"{ours}/d/changed"}[how])
    assert fs.info(f"{ours}/d/changed", refresh=how == "refresh")["size"] == 5
    assert fs.cat(f"{ours}/d/changed") == b"newer"
    assert fs.glob(f"{ours}/*/*", refresh=how == "refresh") == [f"{ours}/d/changed", f"{ours}/d/created"]

    s3.pipe(f"{theirs}/d/unseen", b"")
    fs.rm(ours, recursive=True)
    assert not s3.find(theirs)
