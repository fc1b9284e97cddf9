"""Uses WebHDFS with unmodified clients. TestHadoop runs it, and sets up the environment."""

import os
import random
import subprocess
import urllib.parse

import fsspec
import pytest

URL, TOKEN = urllib.parse.urlparse(os.environ["FOREBAY_URL"]), os.environ["TOKEN"]
DATA = random.Random(1).randbytes(9 << 20)


def hadoop(main, *args, fails=False, token=TOKEN):
    """Runs a Java class or source file with the settings that the guide gives."""
    os.makedirs("conf", exist_ok=True)
    settings = {
        "fs.defaultFS": "webhdfs://" + URL.netloc,
        "dfs.webhdfs.oauth2.enabled": "true",
        "dfs.webhdfs.oauth2.access.token.provider":
            "org.apache.hadoop.hdfs.web.oauth2.ConfCredentialBasedAccessTokenProvider",
        "dfs.webhdfs.oauth2.refresh.url": URL.geturl() + "/webhdfs/token",
        "dfs.webhdfs.oauth2.client.id": "forebay",
        "dfs.webhdfs.oauth2.credential": token,
    }
    with open("conf/core-site.xml", "w") as f:
        properties = "".join(f"<property><name>{k}</name><value>{v}</value></property>" for k, v in settings.items())
        f.write(f"<configuration>{properties}</configuration>")
    jars = os.path.join(os.environ["FOREBAY_CLIENTS"], "hadoop", "*")
    done = subprocess.run(["java", "-XX:TieredStopAtLevel=1", "-cp", "conf:" + jars, main, *map(str, args)],
                          capture_output=True, text=True)
    assert (done.returncode != 0) == fails, done.stdout + done.stderr
    return done.stdout + done.stderr


def shell(line, **options):
    return hadoop("org.apache.hadoop.fs.FsShell", *line.split(), **options)


def test_fsshell(tmp_path):
    (tmp_path / "large").write_bytes(DATA)
    (tmp_path / "a+b=c").write_text("small")
    shell(f"-put {tmp_path} /data/h")
    assert "File exists" in shell(f"-put {tmp_path}/large /data/h/large", fails=True)
    shell("-cp /data/h/a+b=c /data/h/tail")
    shell(f"-appendToFile {tmp_path}/a+b=c /data/h/large")
    shell("-concat /data/h/large /data/h/tail /data/h/a+b=c")
    shell(f"-truncate {len(DATA) + 12} /data/h/large")
    shell("-mv /data/h/large /data/h/moved")
    shell(f"-get /data/h/moved {tmp_path}/back")
    assert (tmp_path / "back").read_bytes() == DATA + b"smallsmallsm"
    shell("-setfacl -m user:bob:r-x,default:group:staff:r-- /data/h")
    acl = shell("-getfacl /data/h")
    assert "user:bob:r-x" in acl and "default:group:staff:r--" in acl
    shell("-setfattr -n user.k -v value /data/h/moved")
    assert 'user.k="value"' in shell("-getfattr -d /data/h/moved")
    shell("-chmod 600 /data/h/moved")
    assert shell("-ls -R /data/h").split()[:3] == ["-rw-------", "1", "alice"]
    assert shell("-count /data/h").split()[:3] == ["1", "1", str(len(DATA) + 12)]
    assert "MD5-of-0MD5-of-512CRC32C" in shell("-checksum /data/h/moved")
    assert "denied" in shell("-mkdir /forbidden", fails=True)
    shell("-ls /data", fails=True, token="wrong")
    shell("-rm -r /data/h")
    assert "No such file" in shell("-ls /data/h", fails=True)


def test_trash_in_a_mounted_store():
    fs = fsspec.filesystem("webhdfs", host=URL.hostname, port=URL.port, token=TOKEN)
    fs.pipe_file("/remote/d/f", b"data")
    shell("-D fs.trash.interval=60 -rm -r /remote/d")
    assert fs.find("/remote") == ["/remote/.Trash-alice/Current/remote/d/f"]
    shell("-D fs.trash.interval=60 -expunge -immediate")
    assert fs.find("/remote") == []


def test_file_system_api():
    hadoop(os.path.join(os.path.dirname(__file__), "WebHdfsCheck.java"))


def test_fsspec():
    fs = fsspec.filesystem("webhdfs", host=URL.hostname, port=URL.port, token=TOKEN)
    fs.makedirs("/data/py/sub")
    with fs.open("/data/py/f", "wb") as f:
        for i in range(0, len(DATA), 1 << 20):
            f.write(DATA[i:i + (1 << 20)])
        f.write(b"end")
    assert fs.cat_file("/data/py/f") == DATA + b"end"
    assert fs.cat_file("/data/py/f", start=5_000_000, end=5_000_010) == DATA[5_000_000:5_000_010]
    fs.cp("/data/py/f", "/data/py/g")
    assert fs.ukey("/data/py/f") == fs.ukey("/data/py/g")
    fs.mv("/data/py/g", "/data/py/sub/g h")
    assert fs.find("/data/py") == ["/data/py/f", "/data/py/sub/g h"]
    assert fs.content_summary("/data/py")["fileCount"] == 2
    with pytest.raises(PermissionError):
        fs.mkdir("/forbidden")
    fs.rm("/data/py", recursive=True)
    with pytest.raises(FileNotFoundError):
        fs.info("/data/py")
