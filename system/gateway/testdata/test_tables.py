"""Uses tables through the S3 gateway and in the bucket behind it. TestS3Tables runs it, and sets up the environment."""

import json
import os
import random
import re
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import boto3
import duckdb
import duckdb_extensions
import pyarrow as pa
import pyarrow.parquet
import pytest
from deltalake import CommitProperties, DeltaTable, write_deltalake

BUCKET = "remote"

del os.environ["TOKEN"]  # It is for the REST API, and deltalake would send it as a session token.


@dataclass
class Endpoint:
    """A way to reach the bucket."""

    url: str
    key: str
    secret: str

    def s3(self):
        return boto3.client("s3", endpoint_url=self.url, aws_access_key_id=self.key, aws_secret_access_key=self.secret)


GATEWAY = Endpoint(os.environ["AWS_ENDPOINT_URL"], os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"])
STORE = Endpoint(os.environ["STORE_ENDPOINT"], os.environ["STORE_ACCESS_KEY"], os.environ["STORE_SECRET_KEY"])


class Table:
    """A Delta table of numbers, as one endpoint shows it."""

    def __init__(self, endpoint, name):
        self.s3 = endpoint.s3()
        self.prefix = f"delta/{name}/"
        self.uri = f"s3://{BUCKET}/{self.prefix}"
        self.options = {
            "AWS_ENDPOINT_URL": endpoint.url,
            "AWS_ACCESS_KEY_ID": endpoint.key,
            "AWS_SECRET_ACCESS_KEY": endpoint.secret,
            "AWS_ALLOW_HTTP": "true",
        }

    def open(self):
        return DeltaTable(self.uri, storage_options=self.options)

    def write(self, *ids, mode="append"):
        retries = CommitProperties(max_commit_retries=50)  # more than any test has commits
        rows = pa.table({"id": ids})
        write_deltalake(self.uri, rows, mode=mode, storage_options=self.options, commit_properties=retries)

    def read(self):
        """Returns the table's identity, its version and its numbers."""
        table = self.open()
        ids = table.to_pyarrow_table(engine="datafusion")["id"].to_pylist()
        return table.metadata().id, table.version(), sorted(ids)

    def objects(self):
        listing = self.s3.list_objects_v2(Bucket=BUCKET, Prefix=self.prefix).get("Contents", [])
        return {entry["Key"]: entry["Size"] for entry in listing}

    def vacuum(self):
        assert self.open().vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False, full=True)

    def drop(self):
        for key in self.objects():
            self.s3.delete_object(Bucket=BUCKET, Key=key)


@pytest.fixture
def name(request):
    return re.sub(r"\W", "_", request.node.name)


@pytest.fixture
def gateway(name):
    return Table(GATEWAY, name)


@pytest.fixture
def store(name):
    return Table(STORE, name)


@pytest.fixture
def check(gateway, store):
    """Checks that the table has the given numbers, and that the gateway shows what the bucket has."""

    def check(*ids):
        want = store.read()
        assert want[-1] == sorted(ids)
        assert gateway.read() == want
        assert gateway.objects() == store.objects()

    return check


def test_delta_appends(gateway, store, check):
    assert not DeltaTable.is_deltatable(gateway.uri, gateway.options)
    store.write(0)
    check(0)
    follower = gateway.open()
    for i, writer in enumerate([store, gateway, store, store, gateway], 1):
        writer.write(i)
        follower.update_incremental()
        assert follower.version() == i
        check(*range(i + 1))


def test_delta_checkpoints_and_vacuum(gateway, store, check):
    write_deltalake(
        store.uri,
        pa.table({"id": [0]}),
        storage_options=store.options,
        configuration={"delta.logRetentionDuration": "interval 0 seconds"},
    )
    check(0)

    # The later rounds replace _last_checkpoint, and remove the checkpoint and the files that the gateway has read.
    for i in (10, 20, 30):
        store.write(i, mode="overwrite")
        store.write(i + 1)
        store.open().create_checkpoint()
        store.open().cleanup_metadata()
        store.vacuum()
        check(i, i + 1)
        gateway.write(i + 2)
        check(i, i + 1, i + 2)

    assert f"{store.prefix}_delta_log/{0:020}.json" not in store.objects()


@pytest.mark.parametrize("commits", [1, 3, 5])
@pytest.mark.parametrize("first", ["read", "write"])
def test_delta_recreated(gateway, store, check, first, commits):
    """The new table's log has the names of the old one's, and is shorter, as long, or longer."""
    for i in range(3):
        gateway.write(i)
    gateway.open().create_checkpoint()
    check(0, 1, 2)

    store.drop()
    ids = range(10, 10 + commits)
    for i in ids:
        store.write(i)

    if first == "read":
        check(*ids)
    gateway.write(99)
    check(*ids, 99)
    assert store.open().version() == commits


def test_delta_concurrent_appends(gateway, store, check):
    """Both writers compete for each version, and the gateway shows each commit once it is acknowledged."""

    def append(writer, ids):
        for i in ids:
            writer.write(i)
            assert i in gateway.read()[-1]

    store.write(0)
    check(0)
    with ThreadPoolExecutor() as pool:
        list(pool.map(append, [gateway, store], [range(1, 9), range(9, 17)]))
    check(*range(17))


def store_counts():
    with urllib.request.urlopen(os.environ["STORE_COUNTS"]) as response:
        return json.load(response)


def test_duckdb_requests():
    """A warm query costs at most one request for each file, although DuckDB reads each in several ranges."""
    parts, files_per_part, rows = 4, 10, 3000

    # DuckDB fetches a small file whole, and joins ranges across small gaps. A large unread column prevents both.
    rng = random.Random(1)
    padding = [rng.randbytes(1500) for _ in range(rows)]
    s3 = STORE.s3()
    for i in range(parts * files_per_part):
        ids = range(i * rows, (i + 1) * rows)
        file = pa.BufferOutputStream()
        pyarrow.parquet.write_table(pa.table({"id": ids, "padding": padding}), file, row_group_size=rows // 3)
        s3.put_object(Bucket=BUCKET, Key=f"parquet/part={i // files_per_part}/{i}.parquet", Body=bytes(file.getvalue()))

    files = (parts - 1) * files_per_part

    def query():
        with duckdb.connect() as db:  # A new database has nothing in DuckDB's own cache.
            duckdb_extensions.import_extension("httpfs", con=db)
            db.sql(f"""create secret (type s3, key_id '{GATEWAY.key}', secret '{GATEWAY.secret}', url_style 'path',
                use_ssl false, endpoint '{GATEWAY.url.removeprefix("http://")}')""")
            db.execute("call enable_logging('HTTP')")
            before = store_counts()
            total = db.sql(f"select sum(id) from 's3://{BUCKET}/parquet/*/*.parquet' where part < {parts - 1}")
            assert total.fetchall() == [(sum(range(files * rows)),)]
            counts = {name: count - before[name] for name, count in store_counts().items()}
            [(ranges,)] = db.sql("select count(request.headers['Range']) from duckdb_logs_parsed('HTTP')").fetchall()
            assert ranges >= 2 * files, "DuckDB reads too few ranges to test anything: make the files larger"
            return counts | {"ranges from DuckDB": ranges}

    assert query()["gets"] >= files
    query()  # The first query may have left fetches running.
    warm = query()
    print(f"a warm query of {files} files: {warm}")
    assert warm["requests"] - warm["lists"] <= files
