"""Runs Spark on forebay://, with only the jar as its configuration. sdk_test.go provides the cluster."""

import os
import sys
import urllib.request
from pathlib import Path

import pytest
from pyspark.errors import AnalysisException
from pyspark.sql import SparkSession

ROOT = Path(__file__).resolve().parents[3]
sys.path.append(str(ROOT / "workloads/olap"))
import tpch  # noqa: E402


@pytest.fixture(scope="module")
def spark(tmp_path_factory):
    return (
        SparkSession.builder.master("local[2]")
        .config("spark.driver.extraClassPath", str(ROOT / "system/sdk/java/target/forebay-client.jar"))
        .config("spark.sql.warehouse.dir", "forebay:///warehouse")
        .config("spark.sql.shuffle.partitions", 2)
        .config("spark.ui.enabled", False)
        .config("spark.ui.showConsoleProgress", False)
        .getOrCreate()
    )


def test_queries_agree_with_the_local_disk(spark, tmp_path):
    def answers(url):
        return [step["answer"] for step in tpch.run(spark, url)[1:]]

    for url in f"file://{tmp_path}", "forebay:///tpch":
        tpch.generate(spark, url, 10_000)
    want = answers(f"file://{tmp_path}")
    assert not any(answer in ("[]", "[(None,)]") for answer in want)
    assert answers("forebay:///tpch") == want
    # The under store holds the same tables, as ordinary files.
    under = Path(os.environ["TEST_UNDER"], "tpch")
    assert len(list(under.glob("lineitem/shipmonth=*/*.parquet"))) > 80
    assert not list(under.glob("*/_temporary"))
    assert answers(f"file://{under}") == want


def test_save_modes(spark):
    def rows(first):
        return spark.range(first, first + 10).selectExpr("id", "concat('a b:', id div 5) AS part").write.partitionBy("part")

    def ids():
        return sorted(row.id for row in spark.read.parquet("forebay:///modes").collect())

    rows(0).parquet("forebay:///modes")
    with pytest.raises(AnalysisException, match="already exists"):
        rows(0).parquet("forebay:///modes")
    rows(5).option("partitionOverwriteMode", "dynamic").parquet("forebay:///modes", mode="overwrite")
    assert ids() == list(range(15))
    rows(15).parquet("forebay:///modes", mode="append")
    assert ids() == list(range(25))


def test_streaming_checkpoints(spark):
    for batch in range(2):
        spark.range(10 * batch, 10 * batch + 10).write.json("forebay:///stream/in", mode="append")
        writer = spark.readStream.schema("id long").json("forebay:///stream/in").writeStream.trigger(availableNow=True)
        writer.start("forebay:///stream/out", checkpointLocation="forebay:///stream/checkpoint").awaitTermination()
    assert sorted(row.id for row in spark.read.parquet("forebay:///stream/out").collect()) == list(range(20))


def test_tasks_prefer_the_workers_with_their_blocks(spark):
    settings = {"fs.forebay.write.type": "MUST_CACHE", "fs.forebay.block.size": "1m", "fs.forebay.impl.disable.cache": "true"}
    spark.range(0, 300_000, 1, 1).selectExpr("sha2(string(id), 256)").write.options(**settings).text("forebay:///located")
    frame = spark.read.text("forebay:///located")
    path = frame.inputFiles()[0].removeprefix("forebay:")
    with urllib.request.urlopen(f"{os.environ['TEST_CONTROL']}/holders?path={path}") as response:
        holders = [[address.split(":")[0] for address in line.split()] for line in response.read().decode().splitlines()]
    assert len(holders) == 19 and len({host for hosts in holders for host in hosts}) > 1

    spark.conf.set("spark.sql.files.maxPartitionBytes", 1 << 20)
    rdd = frame._jdf.queryExecution().toRdd()
    preferred = {
        partition.files()[0].start() >> 20: spark._jsc.sc().getPreferredLocs(rdd, partition.index()).mkString(" ").split()
        for partition in rdd.partitions()
    }
    assert preferred == dict(enumerate(holders))
