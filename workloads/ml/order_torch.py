"""Reads shuffled epochs of small files with PyTorch's DataLoader, and prints a report for each."""

import argparse
import sys

import torch
from forebay.torch import FileDataset, PrefetchSampler
from torch.utils.data import DataLoader, Dataset, RandomSampler

import common


class Objects(Dataset):
    """Reads each sample from S3 with one request."""

    def __init__(self, location, names):
        self.files, self.names = common.Files(location), names

    def __len__(self):
        return len(self.names)

    def __getitem__(self, i):
        return common.digest(self.files.read(self.names[i]))


def main():
    p = argparse.ArgumentParser(description=__doc__ + " For S3, the files' names come from standard input.")
    p.add_argument("data", help="forebay://host:port/directory or http://host:port/bucket")
    p.add_argument("--announce", action="store_true", help="tell the cluster each epoch's order")
    p.add_argument("--epochs", type=int, default=2)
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
        dataset = Objects(args.data, names)
    sampler = PrefetchSampler(RandomSampler(dataset), dataset) if args.announce else RandomSampler(dataset)
    loader = DataLoader(dataset, batch_size=32, sampler=sampler, num_workers=args.loaders, persistent_workers=True)
    for _ in range(args.epochs):
        for digests in loader:
            epoch.train(len(digests), int(digests.sum()), lambda: 0)
        epoch.report()
        epoch = common.Epoch(args.step)


if __name__ == "__main__":
    main()
