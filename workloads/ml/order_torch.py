"""Reads shuffled epochs of small files with PyTorch's DataLoader, and prints a report for each."""

import argparse
import itertools
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlparse

import boto3
import botocore.config
import torch
from forebay.torch import FileDataset, PrefetchSampler
from torch.utils.data import DataLoader, Dataset, RandomSampler

import common


class Objects(Dataset):
    """Reads each sample from S3 with one request, and the samples of a batch with several threads."""

    def __init__(self, location, names, threads):
        self.location, self.names, self.threads = location, names, threads
        self.s3, self.pool = None, None  # Each loader process creates its own.

    def __len__(self):
        return len(self.names)

    def __getitems__(self, indexes):
        url = urlparse(self.location)
        if self.pool is None:
            config = botocore.config.Config(max_pool_connections=self.threads)
            self.s3 = boto3.client("s3", endpoint_url=f"{url.scheme}://{url.netloc}", region_name="us-east-1", config=config)
            self.pool = ThreadPoolExecutor(self.threads)

        def read(i):
            return common.digest(self.s3.get_object(Bucket=url.path.strip("/"), Key=self.names[i])["Body"].read())

        return list(self.pool.map(read, indexes))


def main():
    p = argparse.ArgumentParser(description=__doc__ + " For S3, the files' names come from standard input.")
    p.add_argument("data", help="forebay://host:port/directory or http://host:port/bucket")
    p.add_argument("--announce", action="store_true", help="tell the cluster each epoch's order")
    p.add_argument("--epochs", type=int, default=2, help="the least number of epochs")
    p.add_argument("--seconds", type=float, default=0, help="start further epochs until this time has passed")
    p.add_argument("--threads", type=int, default=1, help="concurrent S3 requests of each loader")
    p.add_argument("--step", type=float, default=0, metavar="SECONDS", help="accelerator time per sample")
    p.add_argument("--loaders", type=int, default=2)
    args = p.parse_args()
    names = sys.stdin.read().split()
    torch.set_num_threads(1)
    torch.manual_seed(1)
    epoch = common.Epoch(args.step)  # The first epoch includes the listing.
    if args.data.startswith("forebay:"):
        dataset = FileDataset(args.data, lambda _, content: common.digest(content))
    else:
        dataset = Objects(args.data, names, args.threads)
    sampler = PrefetchSampler(RandomSampler(dataset), dataset) if args.announce else RandomSampler(dataset)
    loader = DataLoader(dataset, batch_size=32, sampler=sampler, num_workers=args.loaders, persistent_workers=True)
    deadline = time.monotonic() + args.seconds
    for number in itertools.count():
        if number >= args.epochs and time.monotonic() >= deadline:
            break
        for digests in loader:
            epoch.train(len(digests), int(digests.sum()), lambda: 0)
        epoch.report()
        epoch = common.Epoch(args.step)


if __name__ == "__main__":
    main()
