"""What cold reads cost at the under store, through this client and through a FUSE mount."""

import mmap
import os
import random
import time
from pathlib import Path

import numpy
import pandas
import pyarrow
import pyarrow.parquet
import pytest

MIB = 1 << 20
COLUMNS = 20
# Row groups, and the bytes of each column in each.
SHAPES = [(1, 3_200_000), (1, 400_000), (3, 1_100_000), (10, 320_000), (40, 80_000), (100, 16_000), (1, 5_000_000)]


@pytest.fixture
def cost(control):
    """Returns a function that returns the requests and bytes that a call causes at the store."""

    def settled():
        last = None
        while (now := control("fetched")) != last:  # Prefetches outlast the reads that cause them.
            last = now
            time.sleep(0.1)
        return numpy.array(now.split(), dtype=int)

    def measure(call):
        before = settled()
        call()
        return (settled() - before).tolist()

    return measure


@pytest.fixture
def cold(home, control):
    """Returns a function that gives a local file a new path in Forebay, where it is not cached."""

    def link(source):
        path = f"{home}/{random.getrandbits(64):x}"
        os.link(source, os.environ["TEST_UNDER"] + path)
        control(f"sync?path={path}")
        return path

    return link


@pytest.fixture(scope="module", params=SHAPES, ids=lambda shape: "{}x{}".format(*shape))
def wide(request, tmp_path_factory):
    """A Parquet file of incompressible columns."""
    groups, chunk_bytes = request.param
    rows = chunk_bytes // 8
    values = numpy.random.default_rng(1).random((COLUMNS, groups * rows))
    table = pyarrow.table({f"c{i}": column for i, column in enumerate(values)})
    path = tmp_path_factory.mktemp("wide") / "t.parquet"
    pyarrow.parquet.write_table(table, path, row_group_size=rows, use_dictionary=False, compression="none")
    yield path, table
    path.unlink()


@pytest.mark.parametrize("interface", ["client", "mount"])
def test_one_column(fs, control, cost, cold, wide, interface):
    source, table = wide
    mount = control("fuse") if interface == "mount" else ""
    local = {} if mount else {"filesystem": fs}
    readers = {
        "read_table": lambda path, c: pyarrow.parquet.read_table(mount + path, columns=[c], **local)[c],
        "ParquetFile": lambda path, c: pyarrow.parquet.ParquetFile(mount + path, **local).read([c])[c],
        "pandas": lambda path, c: pandas.read_parquet((mount or "forebay://") + path, columns=[c])[c],
    }

    ratios = {}
    for name, column in [("read_table", "c0"), ("ParquetFile", "c7"), ("pandas", "c19")]:
        path = cold(source)

        def check():
            assert numpy.array_equal(readers[name](path, column), table[column])

        requests, fetched = cost(check)
        ratios[name] = fetched / table[column].nbytes
        print(f"{name} of {column}: {ratios[name]:.2f} times its bytes, {requests} requests")
    assert max(ratios.values()) <= 3, ratios


@pytest.fixture(scope="module")
def large(tmp_path_factory):
    path = tmp_path_factory.mktemp("large") / "data"
    path.write_bytes(random.Random(1).randbytes(64 * MIB))
    return path


@pytest.mark.parametrize("read_bytes", [5000, MIB, 9 * MIB])
@pytest.mark.parametrize("interface", ["client", "mount"])
def test_sequential(fs, control, cost, cold, large, interface, read_bytes):
    path, data = cold(large), large.read_bytes()

    def read():
        with open(control("fuse") + path, "rb", 0) if interface == "mount" else fs.open(path) as f:
            assert b"".join(iter(lambda: f.read(read_bytes), b"")) == data

    requests, fetched = cost(read)
    print(f"{interface}: {requests} requests")
    assert fetched == len(data) and requests <= 2 + len(data) // (4 * MIB)


def test_reads_ahead(fs, cost, cold, large):
    with fs.open(cold(large)) as f:
        _, fetched = cost(lambda: [f.read(MIB) for _ in range(9)])
    assert 16 * MIB <= fetched <= 32 * MIB


@pytest.mark.parametrize(
    "offsets, read_bytes, max_requests, max_mib",
    [
        (range(0, 64 * MIB, MIB), 64 << 10, 64, 8),
        (range(0, 16 * MIB, 115_000), 512, 16 + 12, 18),
        (range(64 * MIB - 8192, 60 * MIB, -8192), 8192, 4 + 12, 5),
    ],
    ids=["strided", "skipping", "backward"],
)
def test_jumps(fs, cost, cold, large, offsets, read_bytes, max_requests, max_mib):
    data = large.read_bytes()
    with fs.open(cold(large)) as f:

        def read():
            for at in offsets:
                f.seek(at)
                assert f.read(read_bytes) == data[at : at + read_bytes]

        requests, fetched = cost(read)
    print(f"{len(offsets)} reads: {fetched} bytes, {requests} requests")
    assert requests <= max_requests and fetched <= max_mib * MIB


def test_mapped_reads(control, cost, cold, large):
    path, data = control("fuse") + cold(large), large.read_bytes()
    offsets = random.Random(2).sample(range(len(data) - 2000), 20)

    def read():
        with open(path, "rb") as f, mmap.mmap(f.fileno(), 0, prot=mmap.PROT_READ) as mapped:
            assert all(mapped[at : at + 2000] == data[at : at + 2000] for at in offsets)

    requests, fetched = cost(read)
    print(f"{len(offsets)} mapped reads: {fetched} bytes, {requests} requests")
    assert fetched <= len(offsets) * MIB // 2  # The kernel reads 256 KiB around each fault.


def test_lines(fs, cost, cold, tmp_path: Path):
    lines = [b"%d %s\n" % (i, b"x" * (i % 300)) for i in range(60_000)]
    (tmp_path / "lines").write_bytes(b"".join(lines))
    path = cold(tmp_path / "lines")

    def read():
        with fs.open(path) as f:
            assert list(f) == lines

    assert cost(read)[0] <= 3


def test_seeks(fs, cold, large):
    data, rng = large.read_bytes(), random.Random(3)
    with fs.open(cold(large)) as f:
        for _ in range(400):
            step = rng.choice([0, 0, 0, 0, 100, -100, MIB, -MIB, rng.randrange(len(data))])
            at = f.seek((f.tell() + step) % (len(data) + 10))
            length = rng.randrange(rng.choice([10, 10_000, MIB, 5 * MIB]))
            assert f.read(length) == data[at : at + length]
