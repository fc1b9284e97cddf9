"""A PyTorch dataset of files, and a sampler that has the cluster prefetch them."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

from torch.utils.data import Dataset, Sampler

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


class PrefetchSampler(Sampler):
    """Wraps a sampler, and announces its order to the cluster at the start of each epoch.

    Workers then fetch each file shortly before its turn, and evict the files that are needed last.
    With a DistributedSampler, each process announces its own share.

    Args:
        sampler: Yields a finite number of indexes into dataset.
        dataset: The dataset that the indexes refer to.
    """

    def __init__(self, sampler: Iterable[int], dataset: FileDataset) -> None:
        self.sampler, self.dataset = sampler, dataset

    def __len__(self) -> int:
        return len(self.sampler)  # type: ignore[arg-type]

    def __iter__(self) -> Iterator[int]:
        return announced(self.dataset.fs, list(self.sampler), self.dataset.paths.__getitem__)

    def set_epoch(self, epoch: int) -> None:
        """Passes the epoch on to a sampler that shuffles by it, such as DistributedSampler."""
        if hasattr(self.sampler, "set_epoch"):
            self.sampler.set_epoch(epoch)
