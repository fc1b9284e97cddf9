"""A PyTorch dataset of files, and a sampler that has the cluster prefetch them."""

import bisect
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

from torch.utils.data import ConcatDataset, Dataset, Sampler, Subset

from forebay._filesystem import ForebayFileSystem
from forebay._order import announced, resolve


class FileDataset(Dataset):
    """A dataset with one sample for each file. A DataLoader reads the files of a batch together.

    Args:
        files: A directory, a glob pattern, or a list of paths or URLs. The first two are sorted, so
            all processes agree on the indexes.
        transform: Converts a file's path and content to a sample. The default returns the content.
        fs: The file system. The default is configured by the URL and the environment.
    """

    def __init__(
        self,
        files: str | Sequence[str],
        transform: Callable[[str, bytes], Any] | None = None,
        *,
        fs: ForebayFileSystem | None = None,
    ) -> None:
        self.fs, self.paths = resolve(files, fs)
        self.transform = transform

    def __len__(self) -> int:
        return len(self.paths)

    def __getitem__(self, index: int) -> Any:
        return self.__getitems__([index])[0]

    def __getitems__(self, indexes: Sequence[int]) -> list[Any]:
        paths = [self.paths[i] for i in indexes]
        contents = self.fs.read_files(paths)
        return list(map(self.transform, paths, contents)) if self.transform else contents


def _files_of(dataset: Dataset) -> tuple[ForebayFileSystem, Callable[[int], str]]:
    """Returns the file system of a dataset, and a function that returns the file of an index."""
    if isinstance(dataset, Subset):
        fs, path_of = _files_of(dataset.dataset)
        return fs, lambda index: path_of(int(dataset.indices[index]))

    if isinstance(dataset, ConcatDataset):
        systems, parts = zip(*map(_files_of, dataset.datasets), strict=True)
        if any(set(other._addresses).isdisjoint(systems[0]._addresses) for other in systems):
            raise ValueError("the parts of a ConcatDataset must be in one cluster")
        starts = [0, *dataset.cumulative_sizes]

        def in_part(index: int) -> str:
            index = range(starts[-1])[index]
            part = bisect.bisect_right(starts, index) - 1
            return str(parts[part](index - starts[part]))

        return systems[0], in_part

    if not hasattr(dataset, "fs") or not hasattr(dataset, "paths"):
        raise TypeError(f"cannot tell which files a {type(dataset).__name__} reads: give it fs and paths, like FileDataset")
    return dataset.fs, dataset.paths.__getitem__


class PrefetchSampler(Sampler):
    """Wraps a sampler, and announces its order to the cluster at the start of each epoch.

    Workers then fetch each file shortly before its turn, and evict the files that are needed last.
    With a DistributedSampler, each process announces its own share.

    Args:
        sampler: Yields a finite number of indexes into dataset.
        dataset: The dataset that the indexes refer to: a FileDataset, or any nesting of Subset and
            ConcatDataset around those, such as a result of random_split.
    """

    def __init__(self, sampler: Iterable[int], dataset: Dataset) -> None:
        _files_of(dataset)  # Refuse an unsuitable dataset at once.
        self.sampler, self.dataset = sampler, dataset

    def __len__(self) -> int:
        return len(self.sampler)  # type: ignore[arg-type]

    def __iter__(self) -> Iterator[int]:
        fs, path_of = _files_of(self.dataset)
        return announced(fs, list(self.sampler), path_of)

    def set_epoch(self, epoch: int) -> None:
        """Passes the epoch on to a sampler that shuffles by it, such as DistributedSampler."""
        if hasattr(self.sampler, "set_epoch"):
            self.sampler.set_epoch(epoch)
