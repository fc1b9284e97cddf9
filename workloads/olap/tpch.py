"""Tables and queries in the style of TPC-H, for PySpark.

The queries follow those with the same numbers in https://www.tpc.org/tpch, but the tables have only
the columns that they need. Times are not comparable with published TPC-H results. Amounts are
decimals, so answers do not depend on how the input is split.

Usage: tpch.py DIRECTORY ORDERS generates the tables. It then runs all queries for each URL on
standard input, and prints one line of JSON with their times and answers.
"""

import json
import sys
import time

from pyspark.sql import SparkSession

REVENUE = "sum(price * (1 - discount))"
QUERIES = {
    "Q1": f"""SELECT flag, sum(quantity), {REVENUE}, avg(discount), count(*) FROM lineitem
        WHERE shipdate <= date '1998-09-02' GROUP BY flag ORDER BY flag""",
    "Q3": f"""SELECT orderkey, {REVENUE} AS revenue, orderdate
        FROM customer JOIN orders USING (custkey) JOIN lineitem USING (orderkey)
        WHERE segment = 1 AND orderdate < date '1995-03-15' AND shipdate > date '1995-03-15'
        GROUP BY orderkey, orderdate ORDER BY revenue DESC, orderkey LIMIT 10""",
    "Q6": """SELECT sum(price * discount) FROM lineitem
        WHERE shipmonth BETWEEN 199401 AND 199412 AND discount BETWEEN 0.05 AND 0.07 AND quantity < 24""",
    "Q12": """SELECT shipmode, count_if(priority < 2), count_if(priority >= 2) FROM orders JOIN lineitem USING (orderkey)
        WHERE shipmode IN (2, 5) AND year(shipdate) = 1994 GROUP BY shipmode ORDER BY shipmode""",
}


def generate(spark, url, orders):
    """Writes the tables as Parquet. The largest has four rows per order, and one partition per month."""

    def draw(salt, limit, key="id"):
        return f"cast(pmod(xxhash64({key}, {salt}), {limit}) AS int)"

    def orderdate(key):
        return f"date_add(date '1992-01-01', {draw(1, 2406, key)})"

    customers = orders // 10
    spark.range(customers).selectExpr("id AS custkey", f"{draw(2, 5)} AS segment").write.parquet(f"{url}/customer")
    spark.range(orders).selectExpr(
        "id AS orderkey", f"{draw(3, customers)} AS custkey", f"{orderdate('id')} AS orderdate", f"{draw(4, 5)} AS priority"
    ).write.parquet(f"{url}/orders")
    lines = spark.range(4 * orders).selectExpr(
        "id div 4 AS orderkey",
        f"1 + {draw(5, 50)} AS quantity",
        f"cast(900 + {draw(6, 10_000_000)} / 100 AS decimal(12, 2)) AS price",
        f"cast({draw(7, 11)} / 100 AS decimal(12, 2)) AS discount",
        f"{draw(8, 3)} AS flag",
        f"{draw(9, 7)} AS shipmode",
        f"date_add({orderdate('id div 4')}, 1 + {draw(10, 121)}) AS shipdate",
        "left(md5(string(id)), 26) AS comment",
    )
    lines = lines.selectExpr("*", "100 * year(shipdate) + month(shipdate) AS shipmonth").repartition("shipmonth")
    lines.write.partitionBy("shipmonth").parquet(f"{url}/lineitem")


def run(spark, url):
    """Returns the seconds and the answer of each query. The step "open" lists the tables and reads their schemas."""
    start = time.perf_counter()
    for table in "customer", "orders", "lineitem":
        spark.read.parquet(f"{url}/{table}").createOrReplaceTempView(table)
    steps = [{"name": "open", "seconds": time.perf_counter() - start, "answer": ""}]
    for name, query in QUERIES.items():
        start = time.perf_counter()
        rows = spark.sql(query).collect()
        steps.append({"name": name, "seconds": time.perf_counter() - start, "answer": repr([tuple(row) for row in rows])})
    return steps


def main():
    spark = SparkSession.builder.getOrCreate()
    generate(spark, sys.argv[1], int(sys.argv[2]))
    for url in sys.stdin:
        print(json.dumps(run(spark, url.strip())), flush=True)


if __name__ == "__main__":
    main()
