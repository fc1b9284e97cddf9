"""Saves, overwrites, loads and rotates distributed checkpoints while the same processes read a data set.

Usage: checkpoint.py SAMPLES MOUNT MOUNT

TestDistributedCheckpoint runs it, after it has put SAMPLES files below train/ in the bucket "data".
"""

import datetime
import itertools
import os
import random
import shutil
import sys
import threading
import warnings
from pathlib import Path

import boto3
import torch
import torch.distributed as dist
import torch.distributed.checkpoint as dcp
import torch.multiprocessing

RANKS = 4
STEPS = 6
KEPT = 2  # numbered checkpoints


class Epochs(threading.Thread):
    """Reads and checks a rank's share of the samples, in shuffled epochs, until it is stopped."""

    def __init__(self, mount, rank, samples):
        super().__init__(daemon=True)
        self.mount, self.rank = mount, rank
        self.keys = sorted(str(path.relative_to(mount)) for path in mount.glob("train/*/*"))
        assert len(self.keys) == samples, f"{mount} lists {len(self.keys)} samples, want {samples}"
        self.progress = threading.Condition()
        self.reads = 0
        self.ended = False

    def run(self):
        try:
            for key in self.shuffled():
                assert (self.mount / key).read_text() == key * 100, f"{key} has the wrong content"
                with self.progress:
                    if self.ended:
                        return
                    self.reads += 1
                    self.progress.notify()
        finally:
            with self.progress:
                self.ended = True
                self.progress.notify()

    def shuffled(self):
        for epoch in itertools.count():
            yield from random.Random(epoch).sample(self.keys, len(self.keys))[self.rank :: RANKS]

    def await_reads(self, count):
        """Waits for count more reads, and fails if any read so far has failed."""
        with self.progress:
            target = self.reads + count
            self.progress.wait_for(lambda: self.ended or self.reads >= target)
            assert not self.ended, "the epoch has failed"

    def stop(self):
        self.await_reads(1)
        with self.progress:
            self.ended = True
        self.join()


def shard(step, rank):
    """Returns a rank's tensor. Its size is the same in each step, so that only the content shows a change."""
    return torch.arange(100_000) + (step * RANKS + rank) * 1_000_000


def check_load(path, step):
    """Loads the tensors of all ranks, half of which were saved through the other mount."""
    state = {f"shard{rank}": torch.zeros_like(shard(step, rank)) for rank in range(RANKS)}
    dcp.load(state, checkpoint_id=path)
    steps = [int(tensor[0]) // 1_000_000 // RANKS for tensor in state.values()]
    for rank in range(RANKS):
        assert torch.equal(state[f"shard{rank}"], shard(step, rank)), f"{path} has the steps {steps}, want {step}"


def check_listings(s3, mount, prefix):
    """Compares the names and sizes in a directory with the bucket's, and then those of its subdirectories."""
    page = s3.list_objects_v2(Bucket="data", Prefix=prefix, Delimiter="/")
    directories = [entry["Prefix"] for entry in page.get("CommonPrefixes", [])]
    want = {entry["Key"]: entry["Size"] for entry in page.get("Contents", []) if entry["Key"] != prefix}
    want |= dict.fromkeys(directories)

    got = {}
    for entry in os.scandir(mount / prefix):
        if entry.is_dir():
            got[f"{prefix}{entry.name}/"] = None
        else:
            got[prefix + entry.name] = entry.stat().st_size
    assert got == want, f"{mount} lists {got}, and the bucket {want}"

    for directory in directories:
        check_listings(s3, mount, directory)


def train(rank, samples, mounts):
    warnings.filterwarnings("ignore", "Detected an existing checkpoint")
    dist.init_process_group(
        "gloo", Path("rendezvous").absolute().as_uri(), datetime.timedelta(minutes=10), world_size=RANKS, rank=rank
    )
    s3 = boto3.client("s3", endpoint_url=os.environ["AWS_ENDPOINT_URL"], region_name="us-east-1")
    mount = mounts[rank % len(mounts)]
    checkpoints = mount / "checkpoints"

    # After one epoch, the mounts have every reason to treat these processes as bulk readers.
    epochs = Epochs(mount, rank, samples)
    epochs.start()
    epochs.await_reads(samples // RANKS)

    for step in range(STEPS):
        numbered = checkpoints / f"step{step}"
        assert not numbered.exists(), f"{numbered} exists before it is saved"  # A mount may remember this.
        dist.barrier()

        # The load comes before any listing, which would refresh the directory for it.
        for path in (checkpoints / "latest", numbered):
            epochs.await_reads(50)
            dcp.save({f"shard{rank}": shard(step, rank)}, checkpoint_id=path)
            check_load(path, step)

        dist.barrier()
        if step >= KEPT:
            oldest = checkpoints / f"step{step - KEPT}"
            if rank == step % RANKS:  # The mounts take turns.
                shutil.rmtree(oldest)
            dist.barrier()

        check_listings(s3, mount, "checkpoints/")
        want = {"latest"} | {f"step{kept}" for kept in range(step + 1)[-KEPT:]}
        assert (got := set(os.listdir(checkpoints))) == want, f"{checkpoints} has {got}, want {want}"
        if step >= KEPT:
            assert not (oldest / ".metadata").exists(), f"{oldest} exists after its removal"

    epochs.stop()
    print(f"rank {rank}: {2 * STEPS} checkpoints and {epochs.reads} samples through {mount}", flush=True)
    dist.barrier()
    dist.destroy_process_group()


if __name__ == "__main__":
    torch.multiprocessing.spawn(train, (int(sys.argv[1]), [Path(name) for name in sys.argv[2:]]), nprocs=RANKS)
