"""tf.data."""

from forebay.tensorflow import file_dataset


def test_shards(fs, home):
    fs.pipe({f"{home}/{i}": b"%d\0" % i for i in range(100)})
    shards = [file_dataset(f"forebay://{home}/*", shuffle=True, seed=1, shard=(i, 2)) for i in range(2)]
    epochs = [[pair for shard in shards for pair in shard.as_numpy_iterator()] for _ in range(2)]
    assert len(shards[0]) == 50 and epochs[0] != epochs[1]
    for epoch in epochs:
        assert sorted(epoch) == sorted((f"{home}/{i}".encode(), b"%d\0" % i) for i in range(100))
