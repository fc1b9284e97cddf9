"""PyTorch's DataLoader."""

import time

import pytest
from torch.utils.data import DataLoader, DistributedSampler, RandomSampler, Subset, random_split

from forebay import ForebayFileSystem
from forebay.torch import FileDataset, PrefetchSampler


@pytest.fixture
def dataset(home):
    """A dataset of files that are not cached."""
    ForebayFileSystem(write_type="THROUGH").pipe({f"{home}/{i % 3}/{i}": b"%d" % i for i in range(100)})
    return FileDataset(f"forebay://{home}")


@pytest.mark.parametrize("context", ["fork", "spawn"])
def test_loader(dataset, context):
    sampler = PrefetchSampler(RandomSampler(dataset), dataset)
    loader = DataLoader(dataset, batch_size=8, sampler=sampler, num_workers=3, multiprocessing_context=context,
                        persistent_workers=context == "spawn")  # fmt: skip
    first, second = ([int(sample) for batch in loader for sample in batch] for _ in range(2))
    assert first != second and sorted(first) == sorted(second) == list(range(100))


def test_workers_prefetch(dataset, home, control):
    """The workers fetch this process's share, although it reads nothing."""
    sampler = PrefetchSampler(DistributedSampler(dataset, num_replicas=2, rank=1), dataset)
    sampler.set_epoch(3)
    share, deadline = {dataset.paths[i] for i in sampler}, time.monotonic() + 30
    while (cached := set(control(f"cached?path={home}").split())) != share and time.monotonic() < deadline:
        pass
    assert len(share) == 50 and cached == share


def test_subsets(dataset, monkeypatch):
    """The announced files are those that the loader then reads."""
    announced, prefetch = [], dataset.fs.prefetch
    monkeypatch.setattr(dataset.fs, "prefetch", lambda paths, plan: announced.extend(paths) or prefetch(paths, plan))
    dataset.transform = lambda path, content: path
    train, test = random_split(dataset, [80, 20])
    mixed = Subset(test + Subset(train, range(0, 80, 2)), range(10, 50))
    loader = DataLoader(mixed, batch_size=8, sampler=PrefetchSampler(RandomSampler(mixed), mixed))
    assert [path for batch in loader for path in batch] == announced and len(announced) == 40


def test_error_in_a_worker_process(dataset):
    dataset.fs.rm(dataset.paths[7])
    with pytest.raises(FileNotFoundError):
        list(DataLoader(dataset, batch_size=8, num_workers=2))
