"""Round trips with libraries that take a URL or an fsspec file system."""

import os

import dask.dataframe
import datasets
import duckdb
import pandas
import pyarrow
import pyarrow.parquet
import pytest


@pytest.fixture
def table():
    return pandas.DataFrame({"id": range(100_000), "part": [i % 3 for i in range(100_000)], "text": "forebay"})


def test_pandas(home, table):
    master = os.environ["FOREBAY_MASTERS"].split(",")[0]
    table.to_parquet(f"forebay://{home}/t.parquet")
    table.to_csv(f"forebay://{master}{home}/t.csv.gz", index=False)
    pandas.testing.assert_frame_equal(pandas.read_parquet(f"forebay://{master}{home}/t.parquet"), table)
    pandas.testing.assert_frame_equal(pandas.read_csv(f"forebay://{home}/t.csv.gz"), table)


def test_pyarrow(fs, home, table):
    pyarrow.parquet.write_to_dataset(pyarrow.Table.from_pandas(table), home, partition_cols=["part"], filesystem=fs)
    got = pyarrow.parquet.read_table(home, filesystem=fs, filters=[("part", "=", 1)])
    assert sorted(got["id"].to_pylist()) == list(range(1, 100_000, 3))


def test_duckdb(fs, home, table):
    with duckdb.connect() as db:
        db.register_filesystem(fs)
        db.register("source", table)
        db.sql(f"COPY source TO 'forebay://{home}/t' (FORMAT parquet, PARTITION_BY part)")
        assert db.sql(f"SELECT sum(id) FROM 'forebay://{home}/t/*/*.parquet'").fetchall() == [(table["id"].sum(),)]


def test_dask(home, table):
    dask.dataframe.from_pandas(table, npartitions=4).to_parquet(f"forebay://{home}/t")
    assert dask.dataframe.read_parquet(f"forebay://{home}/t")["id"].sum().compute() == table["id"].sum()


def test_datasets(home, table, tmp_path):
    table.to_parquet(f"forebay://{home}/t.parquet")
    loaded = datasets.load_dataset("parquet", data_files=f"forebay://{home}/*.parquet", split="train", cache_dir=tmp_path)
    loaded.save_to_disk(f"forebay://{home}/saved")
    assert datasets.load_from_disk(f"forebay://{home}/saved")[99_999]["id"] == 99_999
