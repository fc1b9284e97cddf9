"""Usage: fetch.py URI DIR [OPTION=VALUE...]

Downloads the objects below URI into DIR, with the Python client of the store's makers. The options are those of the mount.
"""
import pathlib
import sys

scheme, rest = sys.argv[1].split("://")
bucket, _, prefix = rest.partition("/")
prefix += "/"
o = dict(option.split("=", 1) for option in sys.argv[3:])


def s3():
    import boto3
    resource = boto3.resource("s3", endpoint_url=o["endpoint"], aws_access_key_id=o["access_key"],
                              aws_secret_access_key=o["secret_key"])
    for item in resource.Bucket(bucket).objects.filter(Prefix=prefix):
        yield item.key, item.get()["Body"].read()


def swift():
    import swiftclient
    connection = swiftclient.Connection(o["auth_url"], o["user"], o["password"])
    for item in connection.get_container(bucket, prefix=prefix, full_listing=True)[1]:
        yield item["name"], connection.get_object(bucket, item["name"])[1]


def az():
    from azure.storage.blob import ContainerClient
    container = ContainerClient(o["endpoint"], bucket, {"account_name": o["account"], "account_key": o["account_key"]})
    for blob in container.list_blobs(prefix):
        yield blob.name, container.download_blob(blob.name).readall() if blob.size else b""


def gs():
    from google.auth.credentials import AnonymousCredentials
    from google.cloud import storage
    client = storage.Client("test", AnonymousCredentials(), client_options={"api_endpoint": o["endpoint"]})
    for blob in client.list_blobs(bucket, prefix=prefix):
        yield blob.name, client.bucket(bucket).blob(blob.name).download_as_bytes()


for key, content in globals()[scheme]():
    path = pathlib.Path(sys.argv[2], key[len(prefix):])
    if key.endswith("/"):
        path.mkdir(parents=True, exist_ok=True)
    else:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
