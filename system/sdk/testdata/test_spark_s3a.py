"""Runs Spark on unchanged s3a:// paths, with the settings that the guide gives.

sdk_test.go provides the cluster and an S3 server. Its bucket "lake" is mounted at /lake, and "other" is not mounted.
"""

import os
import re
import urllib.request
from pathlib import Path

import pytest
from pyspark.sql import SparkSession

ROOT = Path(__file__).resolve().parents[3]
# With these options, one read or write uses S3A itself, as another program would.
DIRECT = {"fs.s3a.impl": "org.apache.hadoop.fs.s3a.S3AFileSystem", "fs.s3a.impl.disable.cache": "true"}


def control(command):
    with urllib.request.urlopen(f"{os.environ['TEST_CONTROL']}/{command}") as response:
        return response.read().decode()


@pytest.fixture(scope="module")
def spark():
    guide = re.search(r"```properties\n(.*?)```", (ROOT / "docs/guide/spark.md").read_text(), re.S)[1]
    tools = os.environ["FOREBAY_SDKS"]
    return (
        SparkSession.builder.master("local[2]")
        .config(map=dict(line.split() for line in guide.splitlines()))
        .config("spark.driver.extraClassPath", f"{tools}/forebay-client.jar:{tools}/s3a/*")
        .config("spark.hadoop.fs.s3a.endpoint", os.environ["TEST_S3"])
        .config("spark.hadoop.fs.s3a.endpoint.region", os.environ["AWS_REGION"])
        .config("spark.hadoop.fs.s3a.path.style.access", True)
        .config("spark.sql.warehouse.dir", "s3a://lake/warehouse")
        .config("spark.sql.shuffle.partitions", 2)
        .config("spark.ui.enabled", False)
        .config("spark.ui.showConsoleProgress", False)
        .getOrCreate()
    )


def rows(spark, first, end):
    frame = spark.range(first, end).selectExpr("id", "sha2(string(id), 256) AS text", "int(id % 2) AS part")
    return frame.write.partitionBy("part")


def ids(frame):
    return sorted(row.id for row in frame.select("id").collect())


def stored(spark, url):
    return ids(spark.read.options(**DIRECT).parquet(url))


def test_second_read_comes_from_the_cache(spark):
    def downloaded_bytes(**options):
        before = int(control("downloaded"))
        table = spark.read.options(**options).parquet("s3a://lake/existing")
        assert table.where("text = sha2(string(id), 256)").count() == 100_000
        assert all(name.startswith("s3a://lake/existing/") for name in table.inputFiles())
        return int(control("downloaded")) - before

    rows(spark, 0, 100_000).options(**DIRECT).parquet("s3a://lake/existing")
    first, second, direct = downloaded_bytes(), downloaded_bytes(), downloaded_bytes(**DIRECT)
    print(f"bytes from the S3 server: {first} at first, then {second}, and {direct} without Forebay")
    assert min(first, direct) > 3_000_000
    assert second < 50_000  # At most listings, if the sync interval has just ended.


def test_writes_reach_the_bucket(spark):
    url = "s3a://lake/written"
    rows(spark, 0, 4).parquet(url)
    rows(spark, 4, 6).parquet(url, mode="append")
    assert stored(spark, url) == ids(spark.read.parquet(url)) == list(range(6))

    rows(spark, 7, 8).option("partitionOverwriteMode", "dynamic").parquet(url, mode="overwrite")
    assert stored(spark, url) == [0, 2, 4, 7]

    rows(spark, 8, 10).options(**DIRECT).parquet(url, mode="append")  # Forebay has not seen these files.
    rows(spark, 10, 12).parquet(url, mode="overwrite")
    assert stored(spark, url) == [10, 11]


def test_catalog_tables(spark):
    url = "s3a://lake/sales"
    rows(spark, 0, 4).options(**DIRECT).parquet(url)
    spark.sql(f"CREATE TABLE sales (id long, text string, part int) USING parquet PARTITIONED BY (part) LOCATION '{url}'")
    spark.sql("MSCK REPAIR TABLE sales")
    spark.sql("INSERT INTO sales VALUES (4, '', 2)")
    spark.sql("INSERT OVERWRITE sales PARTITION (part = 1) VALUES (5, '')")
    spark.sql("ANALYZE TABLE sales COMPUTE STATISTICS")
    assert ids(spark.table("sales")) == stored(spark, url) == [0, 2, 4, 5]
    described = spark.sql("DESCRIBE EXTENDED sales PARTITION (part = 2)").collect()
    assert {row.data_type for row in described if row.col_name == "Location"} == {url, url + "/part=2"}

    spark.sql("CREATE TABLE managed USING parquet AS SELECT * FROM sales")
    spark.sql("ALTER TABLE managed RENAME TO renamed")
    assert stored(spark, "s3a://lake/warehouse/renamed") == [0, 2, 4, 5]
    spark.sql("DROP TABLE renamed")
    with pytest.raises(Exception, match="PATH_NOT_FOUND"):
        stored(spark, "s3a://lake/warehouse/renamed")


def test_streaming(spark):
    url = "s3a://lake/stream"
    for batch in range(2):
        spark.range(2 * batch, 2 * batch + 2).write.json(f"{url}/in", mode="append")
        writer = spark.readStream.schema("id long").json(f"{url}/in").writeStream.trigger(availableNow=True)
        writer.start(f"{url}/out", checkpointLocation=f"{url}/checkpoint").awaitTermination()
    assert ids(spark.read.parquet(f"{url}/out")) == list(range(4))


def test_other_buckets_use_s3a(spark):
    rows(spark, 0, 4).parquet("s3a://other/table")
    assert ids(spark.read.parquet("s3a://other/table")) == stored(spark, "s3a://other/table") == list(range(4))
