"""Runs docs/guide/trino.md with a real Trino server. TestTrino sets up the environment."""

import os
import re
import socket
import subprocess
import time
from pathlib import Path

import boto3
import pytest
import trino

GUIDE = (Path(__file__).resolve().parents[3] / "docs/guide/trino.md").read_text()
INSTALL = Path(os.environ["FOREBAY_CLIENTS"], "trino")


def block(language):
    return re.search(f"```{language}\n(.*?)```", GUIDE, re.DOTALL)[1]


@pytest.fixture
def cursor(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    for directory in "etc/catalog", "plugin":
        (tmp_path / directory).mkdir(parents=True)
    for plugin in "hive", "tpch":  # Loading all plugins takes minutes.
        (tmp_path / "plugin" / plugin).symlink_to(INSTALL / "opt/trino-server/plugin" / plugin)
    for name, text in {
        "config.properties": f"http-server.http.port={port}\ndiscovery.uri=http://127.0.0.1:{port}\nplugin.dir={tmp_path}/plugin",
        "node.properties": "node.environment=test\nnode.internal-address=127.0.0.1\nnode.bind-ip=127.0.0.1",
        "jvm.config": "-Xmx2G\n-XX:TieredStopAtLevel=1",
        "catalog/tpch.properties": "connector.name=tpch",
        "catalog/forebay.properties": block("properties"),
    }.items():
        (tmp_path / "etc" / name).write_text(text)
    command = [INSTALL / "opt/trino-server/bin/launcher", "run", "--etc-dir", tmp_path / "etc", "--data-dir", tmp_path / "data"]
    env = os.environ | {"PATH": f"{INSTALL}/lib/jvm/bin:{os.environ['PATH']}"}
    with subprocess.Popen(command, env=env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as server:
        try:
            assert any(print(line, end="") or "SERVER STARTED" in line for line in server.stdout)
            subprocess.Popen(["cat"], stdin=server.stdout)  # Keep the pipe from filling up.
            yield trino.dbapi.connect(host="127.0.0.1", port=port, user="alice").cursor()
        finally:
            server.kill()


def ready(cursor):
    """Reports whether the server has announced itself as a node that runs queries."""
    try:
        return cursor.execute("SELECT count(*) FROM tpch.tiny.nation").fetchall()
    except trino.exceptions.TrinoQueryError:
        return False


def test_guide(cursor):
    s3, deadline = boto3.client("s3"), time.monotonic() + 60
    s3.create_bucket(Bucket="warehouse")
    while not ready(cursor):
        assert time.monotonic() < deadline
    *statements, query = block("sql").strip().rstrip(";").split(";")
    for statement in statements:
        cursor.execute(statement).fetchall()
    rows = cursor.execute(query).fetchall()
    assert len(rows) == 3 and rows == cursor.execute(query.replace("forebay.sales", "tpch.tiny")).fetchall()
    assert any("orderstatus=F/" in entry["Key"] for entry in s3.list_objects_v2(Bucket="warehouse")["Contents"])
