"""A file is published whole or not at all, whatever wraps it and however it ends."""

import contextlib
import gc
import io
import subprocess
import sys
import zipfile
import zlib

import fsspec
import pytest

OPENERS = {
    "binary": lambda fs, path: fs.open(path, "wb"),
    "append": lambda fs, path: fs.open(path, "ab"),
    "text": lambda fs, path: fs.open(path, "w"),
    "buffered": lambda fs, path: io.TextIOWrapper(io.BufferedWriter(fs.open(path, "wb"))),
    "gzip": lambda fs, path: fs.open(path, "wb", compression="gzip"),
    "zip": lambda fs, path: fs.open(path, "wb", compression="zip"),
    "bz2": lambda fs, path: fs.open(path, "wt", compression="bz2"),
    "url": lambda fs, path: fsspec.open(f"forebay://{path}", "wb"),
    "xz": lambda fs, path: fsspec.open(f"forebay://{path}", "wt", compression="xz"),
}


def write(file):
    file.write("new" if isinstance(file, io.TextIOBase) else b"new")
    file.flush()


@pytest.fixture
def path(fs, home):
    """An empty file."""
    fs.touch(f"{home}/f")
    return f"{home}/f"


@pytest.mark.parametrize("kind", [kind for kind in OPENERS if kind != "buffered"])
def test_with_block(fs, path, kind):
    with pytest.warns(UserWarning, match="raised an exception"), pytest.raises(KeyError), OPENERS[kind](fs, path) as file:
        write(file)
        raise KeyError
    assert fs.cat(path) == b""

    with OPENERS[kind](fs, path) as file:
        write(file)
    with fs.open(path, compression=kind if kind in fsspec.available_compressions() else None) as written:
        assert written.read() == b"new"


def read(fs, path, kind):
    with fs.open(path, compression=kind if kind in fsspec.available_compressions() else None) as written:
        return written.read()


def run(path, program):
    prelude = f"import fsspec, gzip, io, json, os, sys; fs = fsspec.filesystem('forebay'); path = {path!r}\n"
    command = [sys.executable, "-c", prelude + program]
    return subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")  # A BufferedWriter is closed twice.
@pytest.mark.parametrize("cycle", [False, True])
@pytest.mark.parametrize("kind", OPENERS)
def test_garbage_collected(fs, path, kind, cycle):
    holder = [OPENERS[kind](fs, path).__enter__()]
    holder[0].write("new" if isinstance(holder[0], io.TextIOBase) else b"new")
    if cycle and kind == "buffered":
        holder[0].flush()  # In a cycle, Python may close the buffer before its text, even with open().
    holder.append(holder if cycle else None)
    del holder
    if cycle or kind == "zip":  # That codec makes a cycle.
        gc.collect()
    assert read(fs, path, kind) == b"new"


@pytest.mark.parametrize(
    ("kind", "program"),
    [
        ("", "fs.open(path, 'w').write('new')"),
        ("", "f = fs.open(path, 'w'); f.write('new')"),
        ("", "f = fs.open(path, 'wb'); f.write(b'new'); sys.exit()"),
        ("", "f = io.TextIOWrapper(io.BufferedWriter(fs.open(path, 'wb'))); f.write('new')"),
        *(
            (
                "",
                "class Log:\n"
                f"    def __init__(self): self.f = fs.open(path, {mode!r}); self.f.write({head!r})\n"
                f"    def __del__(self): self.f.write({trailer!r}); self.f.close()\n"
                "log = Log()",
            )
            for mode, head, trailer in [("w", "ne", "w"), ("wb", b"ne", b"w")]
        ),
        ("", "with fsspec.open('simplecache::forebay://' + path, 'w') as f: f.write('new')"),
        ("", "fsspec.open('simplecache::forebay://' + path, 'w').open().write('new')"),
        ("", "f = fsspec.open('simplecache::forebay://' + path, 'w').open(); f.write('new'); f.close()"),
        ("gzip", "f = gzip.open(fs.open(path, 'wb'), 'wt'); f.write('new')"),
        ("gzip", "with gzip.open(fs.open(path, 'wb'), 'wt') as f: f.write('new')"),
        ("xz", "f = fsspec.open('forebay://' + path, 'wt', compression='xz').open(); f.write('new')"),
        ("zip", "import zipfile; f = zipfile.ZipFile(fs.open(path, 'wb'), 'w'); vars(f); f.writestr('a', 'new')"),
        (
            "",
            "import gc; gc.disable(); f = [fs.open(path, 'w')]; f[0].write('new'); f.append(f); del f\n"
            "fs.loop.call_soon_threadsafe(gc.collect); fs.ls('/')",
        ),
        (
            "",
            "import multiprocessing\n"
            "def child(): global f; f = fs.open(path, 'w'); f.write('new')\n"
            "multiprocessing.get_context('fork').Process(target=child).start()",
        ),
    ],
)
def test_exit_publishes(fs, path, kind, program):
    done = run(path, program)
    assert (done.returncode, done.stderr) == (0, "")
    assert read(fs, path, kind) == b"new"


def test_uncaught_exception_discards(fs, path):
    done = run(path, "json.dump([1, object()], fs.open(path, 'w'))")
    assert done.returncode == 1 and "discarding the write" in done.stderr
    assert fs.cat(path) == b""


@pytest.mark.parametrize(
    "program",
    [
        "f = fs.open(path + '2', 'x'); f.write('new'); fs.touch(path + '2')",
        "f = fs.open(path + '2', 'x'); f.write('new'); fs.touch(path + '2'); del f",
        "f = fs.open(path + '2', 'xb'); fs.touch(path + '2')",
        "f = fsspec.open('simplecache::forebay://' + path, 'w').open(); f.write('new')",
        "f = fsspec.open('simplecache::forebay://' + path, 'wb').open(); f.write(b'new')",
        "fsspec.filesystem('simplecache', fs=fs).open(path, 'wb').write(b'new')",
        "class Logs:\n"
        "    def __init__(self): self.files = [fs.open(path, 'w')]\n"
        "    def __del__(self): self.files[0].write('trailer')\n"
        "logs = Logs()",
        "import asyncio\n"
        "async def forget(): await fsspec.filesystem('forebay', asynchronous=True).open_async(path, 'wb')\n"
        "asyncio.run(forget())",
        "import threading; opened = threading.Event()\n"
        "def save():\n"
        "    with fs.open(path, 'wb') as f: f.write(b'half'); opened.set(); threading.Event().wait()\n"
        "threading.Thread(target=save, daemon=True).start(); opened.wait()",
        "import multiprocessing\n"
        "def child(): f = fs.open(path + '2', 'x'); fs.touch(path + '2')\n"
        "p = multiprocessing.get_context('fork').Process(target=child); p.start(); p.join(); sys.exit(p.exitcode)",
    ],
)
def test_loss_fails_the_exit(fs, path, program):
    done = run(path, f"print('buffered')\n{program}")
    assert done.returncode == 120 and "was never closed" in done.stderr
    assert (fs.cat(path), done.stdout) == (b"", "buffered\n")


def test_owner_outlives_a_wrapper(fs, path):
    with fs.open(path, "wb") as file:
        io.TextIOWrapper(file).write("a")
        file.write(b"b")
    assert fs.cat(path) == b"ab"


def test_cleanups_can_write(fs, home):
    class Checkpoint(io.StringIO):
        def __exit__(self, *details):
            with fs.open(f"{home}/checkpoint", "w") as file:
                write(file)

    log = fs.open(f"{home}/log", "w")
    try:
        with Checkpoint():
            raise KeyError
    except KeyError:
        write(log)
        log.close()
    assert fs.cat(f"{home}/log") == fs.cat(f"{home}/checkpoint") == b"new"


@pytest.mark.parametrize("ending", [SystemExit(0), GeneratorExit()])
@pytest.mark.parametrize("kind", OPENERS)
def test_endings_that_are_not_failures(fs, path, kind, ending):
    with pytest.raises(type(ending)), OPENERS[kind](fs, path) as file:
        write(file)
        raise ending
    assert fs.cat(path) != b""


def test_explicit_close_after_a_failure(fs, path):
    with pytest.raises(KeyError), contextlib.closing(fs.open(path, "w")) as file:
        write(file)
        raise KeyError
    assert fs.cat(path) == b"new"


@pytest.mark.parametrize("mode", ["wb", "wt"])
@pytest.mark.parametrize("codec", ["gzip", "bz2", "xz", "zip"])
def test_closing_only_the_compressor_of_a_url(fs, path, mode, codec):
    file = fsspec.open(f"forebay://{path}", mode, compression=codec).open()
    write(file)
    file.close()
    with fsspec.open(f"forebay://{path}", compression=codec) as written:
        assert written.read() == b"new"


@pytest.mark.parametrize(
    "opener",
    [
        lambda url: fsspec.open(url, "wb"),
        lambda url: fsspec.open(url, "wt"),
        lambda url: fsspec.open(url, "wb").open(),
        lambda url: fsspec.open_files([url], "wb"),
    ],
)
def test_with_block_of_simplecache(fs, path, opener):
    url = f"simplecache::forebay://{path}"
    with pytest.warns(UserWarning, match="raised an exception"), pytest.raises(KeyError), opener(url) as file:
        write(file[0] if isinstance(file, list) else file)
        raise KeyError
    with fsspec.open(url) as cached:
        assert cached.read() == fs.cat(path) == b""

    with opener(url) as file:
        write(file[0] if isinstance(file, list) else file)
    assert fs.cat(path) == b"new"


def test_compressor_keeps_its_interface(fs, path):
    with fsspec.open(f"forebay://{path}", "wb", compression="gzip") as file:
        assert (file.name, file.mode) == ("", "wb")
        write(file)
        file.flush(zlib.Z_FULL_FLUSH)
    assert b"\x00\x00\xff\xff" in fs.cat(path)  # the marker of the flush


def test_chained_archive(fs, path):
    with fsspec.open(f"zip://a::forebay://{path}", "wb", zip={"mode": "w"}) as file:
        write(file)
    del file
    gc.collect()
    assert zipfile.ZipFile(fs.open(path)).read("a") == b"new"


def test_transaction_with_an_unclosed_file(fs, home):
    with pytest.raises(ValueError, match="close the file"), fs.transaction:
        fs.open(f"{home}/first", "wb").close()
        write(fs.open(f"{home}/f", "wb"))
    assert fs.ls(home) == []


def test_fork_and_exit(fs, home):
    """A child neither publishes nor aborts its parent's write, whether or not that is ever closed."""
    program = f"""
import fsspec, os, sys
fs = fsspec.filesystem("forebay")
left = fs.open("{home}/left", "wt")
left.write("x")
with fs.open("{home}/f", "w") as file:
    file.write("a")
    if os.fork() == 0:
        sys.exit()
    assert os.wait()[1] == 0 and not fs.ls("{home}")
    file.write("b")
"""
    subprocess.run([sys.executable, "-c", program], timeout=120, check=True)
    assert fs.cat(f"{home}/*") == {f"{home}/f": b"ab", f"{home}/left": b"x"}
