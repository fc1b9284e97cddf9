"""A tf.data source of files that has the cluster prefetch them."""

import itertools
import random
from collections.abc import Iterator, Sequence

import tensorflow as tf

from forebay._filesystem import ForebayFileSystem
from forebay._order import announced, resolve

_FILES_PER_READ = 64


def file_dataset(
    files: str | Sequence[str],
    *,
    shuffle: bool = False,
    seed: int | None = None,
    shard: tuple[int, int] = (0, 1),
    fs: ForebayFileSystem | None = None,
) -> tf.data.Dataset:
    """Returns a dataset of (path, content) pairs, both as scalar strings.

    Each pass announces its order to the cluster, and reads small files in batches. Shuffle and shard
    here instead of with the dataset's methods, which would read files that the cluster does not expect.

    Args:
        files: A directory, a glob pattern, or a list of paths or URLs.
        shuffle: Whether each pass has a new random order.
        seed: The seed of those orders. All shards need the same one.
        shard: The index of this process, and the number of processes that share the files.
        fs: The file system. The default is configured by the URL and the environment.
    """
    index, shards = shard
    if not 0 <= index < shards or shuffle and shards > 1 and seed is None:
        raise ValueError("shard must be (index, count) with index < count, and shuffled shards need a seed")
    system, paths = resolve(files, fs)
    rng = random.Random(seed)

    def batches() -> Iterator[tuple[list[str], list[bytes]]]:
        order = rng.sample(paths, len(paths)) if shuffle else paths
        remaining = announced(system, order[index::shards], str)
        while batch := list(itertools.islice(remaining, _FILES_PER_READ)):
            yield batch, system.read_files(batch)

    strings = tf.TensorSpec([None], tf.string)
    dataset = tf.data.Dataset.from_generator(batches, output_signature=(strings, strings)).prefetch(2).unbatch()
    return dataset.apply(tf.data.experimental.assert_cardinality(len(paths[index::shards])))
