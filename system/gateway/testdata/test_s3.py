"""Uses the S3 gateway with unmodified clients. TestS3Tools runs it, and sets up the environment."""

import filecmp
import os
import random
import subprocess
import urllib.request

import awscrt.auth
import awscrt.http
import awscrt.s3
import boto3
import botocore.config
import botocore.exceptions
import duckdb
import duckdb_extensions
import pyarrow as pa
import pyarrow.dataset
import pyarrow.fs
import pytest

ENDPOINT = os.environ["AWS_ENDPOINT_URL"]
LARGE = random.Random(1).randbytes(20 << 20)  # more than one part for every client
FILES = {"a-b": b"1", "a/b": b"22", "a/c d+%é&.txt": b"333", "empty": b"", "large": LARGE}


def run(*command, fails=False):
    done = subprocess.run([str(word) for word in command], capture_output=True, text=True)
    assert (done.returncode != 0) == fails, done.stderr
    return done.stdout + done.stderr


def fetch(url):
    with urllib.request.urlopen(url.strip()) as response:
        return response.read()


@pytest.fixture
def tree(tmp_path):
    for name, data in FILES.items():
        (tmp_path / "in" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "in" / name).write_bytes(data)
    return tmp_path / "in"


def assert_equal_trees(a, b):
    names = [sorted(str(p.relative_to(root)) for p in root.rglob("*") if p.is_file()) for root in (a, b)]
    assert names[0] == names[1]
    assert filecmp.cmpfiles(a, b, names[0], shallow=False)[0] == names[0]


def test_aws_cli(tree, tmp_path):
    assert "data" in run("aws", "s3", "ls")
    run("aws", "s3", "sync", tree, "s3://data/cli")
    assert run("aws", "s3", "sync", tree, "s3://data/cli") == ""
    (tree / "a/b").unlink()
    run("aws", "s3", "sync", "--delete", tree, "s3://data/cli")
    run("aws", "s3", "cp", "--recursive", "s3://data/cli", "s3://data/cli-copy")
    run("aws", "s3", "sync", "s3://data/cli-copy", tmp_path / "out")
    assert_equal_trees(tree, tmp_path / "out")
    run("aws", "configure", "set", "s3.signature_version", "s3v4")  # Version 1 of aws-cli presigns with SigV2.
    assert fetch(run("aws", "s3", "presign", "s3://data/cli/a-b")) == b"1"
    put = "aws s3api put-object --bucket data --key cli/once --if-none-match *".split()
    run(*put)
    assert "PreconditionFailed" in run(*put, fails=True)
    run("aws", "s3", "rm", "--recursive", "s3://data/cli")
    assert " cli/" not in run("aws", "s3", "ls", "s3://data/")


def test_boto3(tree, tmp_path):
    s3 = boto3.client("s3", config=botocore.config.Config(signature_version="s3v4"))
    for name in FILES:
        s3.upload_file(str(tree / name), "data", "boto/" + name, ExtraArgs={"Metadata": {"k": "v"}})
    for operation in ("list_objects", "list_objects_v2"):
        pages = s3.get_paginator(operation).paginate(Bucket="data", Prefix="boto/", PaginationConfig={"PageSize": 2})
        assert [o["Key"] for page in pages for o in page["Contents"]] == ["boto/" + name for name in sorted(FILES)]
    s3.copy({"Bucket": "data", "Key": "boto/large"}, "data", "boto/copy")
    s3.download_file("data", "boto/copy", str(tmp_path / "copy"))
    assert (tmp_path / "copy").read_bytes() == LARGE
    head = s3.head_object(Bucket="data", Key="boto/large")
    assert head["Metadata"] == {"k": "v"} and head["ETag"].endswith('-3"')
    s3.put_object(Bucket="data", Key="boto/large", Body=b"new", IfMatch=head["ETag"])
    with pytest.raises(botocore.exceptions.ClientError, match="PreconditionFailed"):
        s3.put_object(Bucket="data", Key="boto/large", Body=b"stale", IfMatch=head["ETag"])
    assert fetch(s3.generate_presigned_url("get_object", {"Bucket": "data", "Key": "boto/large"})) == b"new"


@pytest.mark.parametrize("checksums", [False, True])
@pytest.mark.parametrize("name", ["empty", "a-b", "large"])
def test_crt(tree, tmp_path, name, checksums):
    """The CRT client finds an object's size with a ranged GET, or with a HEAD if it validates checksums."""
    s3 = awscrt.s3
    client = s3.S3Client(region="us-east-1", tls_mode=s3.S3RequestTlsMode.DISABLED, part_size=8 << 20,
                         credential_provider=awscrt.auth.AwsCredentialsProvider.new_environment())

    def transfer(method, checksum, headers=(), **file):
        headers = awscrt.http.HttpHeaders([("Host", ENDPOINT.removeprefix("http://")), *headers])
        request = client.make_request(type=s3.S3RequestType[method + "_OBJECT"],
                                      request=awscrt.http.HttpRequest(method, "/data/crt/" + name, headers),
                                      checksum_config=checksum if checksums else None, **file)
        request.finished_future.result()

    transfer("PUT", s3.S3ChecksumConfig(s3.S3ChecksumAlgorithm.CRC32C, s3.S3ChecksumLocation.TRAILER),
             [("Content-Length", str(len(FILES[name])))], send_filepath=str(tree / name))
    transfer("GET", s3.S3ChecksumConfig(validate_response=True), recv_filepath=str(tmp_path / "back"))
    assert (tmp_path / "back").read_bytes() == FILES[name]
    etag = boto3.client("s3").head_object(Bucket="data", Key="crt/" + name)["ETag"]
    assert etag.endswith('-3"') == (name == "large")


def test_rclone(tree, tmp_path):
    def rclone(*args, **options):
        return run(os.path.join(os.environ["FOREBAY_CLIENTS"], "rclone/bin/rclone"), "--config=", "--retries=1",
                   "--s3-provider=Other", "--s3-env-auth", "--s3-endpoint=" + ENDPOINT, "--s3-upload-cutoff=5M",
                   *args, **options)

    rclone("sync", tree, ":s3:data/rclone")
    assert "0 differences" in rclone("check", tree, ":s3:data/rclone")
    assert "nothing to transfer" in rclone("sync", "-v", tree, ":s3:data/rclone")
    assert "server-side copy" in rclone("copy", "-v", ":s3:data/rclone", ":s3:data/rclone-copy")
    rclone("sync", ":s3:data/rclone-copy", tmp_path / "out")
    assert_equal_trees(tree, tmp_path / "out")
    assert fetch(rclone("link", "-q", "--expire=1h", ":s3:data/rclone/a/b")) == b"22"
    assert "PreconditionFailed" in rclone("copyto", "--header-upload", "If-None-Match: *", tree / "a/b",
                                          ":s3:data/rclone/a-b", fails=True)


def test_parquet():
    """DuckDB and pyarrow each write a partitioned table, and both read both."""
    db = duckdb.connect()
    duckdb_extensions.import_extension("httpfs", con=db)
    db.sql(f"""create secret (type s3, key_id '{os.environ["AWS_ACCESS_KEY_ID"]}', url_style 'path', use_ssl false,
        secret '{os.environ["AWS_SECRET_ACCESS_KEY"]}', endpoint '{ENDPOINT.removeprefix("http://")}')""")
    fs = pyarrow.fs.S3FileSystem(endpoint_override=ENDPOINT)
    n = 200_000
    rows = pa.table({"id": range(n), "part": [i % 4 for i in range(n)]})
    db.sql("copy rows to 's3://data/tables/duckdb' (format parquet, partition_by part)")
    for _ in range(2):  # The second write replaces the partitions.
        pyarrow.dataset.write_dataset(rows, "data/tables/arrow", filesystem=fs, format="parquet", partitioning=["part"],
                                      partitioning_flavor="hive", existing_data_behavior="delete_matching")
    want = sum(range(3, n, 4))
    for table in ("duckdb", "arrow"):
        query = f"select sum(id) from read_parquet('s3://data/tables/{table}/*/*.parquet') where part = 3"
        assert db.sql(query).fetchall() == [(want,)]
        dataset = pyarrow.dataset.dataset("data/tables/" + table, filesystem=fs, partitioning="hive")
        assert sum(dataset.to_table(filter=pyarrow.dataset.field("part") == 3)["id"].to_pylist()) == want
