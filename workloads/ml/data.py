"""Generates a deterministic data set for the training loops.

It has JPEG images, as separate files and in TFRecords; a click table in the Criteo format (a label,
13 numeric and 26 categorical features); and sharded embeddings.
"""

import argparse
import io
import json
import os

import numpy as np
from PIL import Image

CLASSES = 10
CLICK = np.dtype([("label", "<i4"), ("numbers", "<i4", 13), ("categories", "<u4", 26)])
EMBEDDING_ROWS, EMBEDDING_WIDTH, SHARDS = 50_000, 32, 4


def make_image(rng, label):
    """Returns a JPEG of typical ImageNet size, about 110 KB, whose color and pattern depend on its label."""
    y, x = np.mgrid[0:375, 0:500]
    wave = np.sin((x * (label + 1) + y * (CLASSES - label)) / 40)[..., None]
    color = np.array([label * 23, 230 - label * 20, (label * 71) % 200])
    pixels = color + 25 * wave + rng.normal(0, 22, (375, 500, 1)) + rng.normal(0, 6, (375, 500, 3))
    out = io.BytesIO()
    Image.fromarray(np.clip(pixels, 0, 255).astype(np.uint8)).save(out, "JPEG", quality=85)
    return out.getvalue()


def clicks(rng, rows):
    """Returns rows whose label depends on the first numeric and the first categorical feature."""
    t = np.zeros(rows, CLICK)
    t["numbers"] = rng.integers(0, 1000, (rows, 13))
    t["categories"] = rng.zipf(1.3, (rows, 26)) % (EMBEDDING_ROWS * SHARDS)
    t["label"] = (t["numbers"][:, 0] > 500) ^ (t["categories"][:, 0] % 7 == 0)
    return t


def main():
    p = argparse.ArgumentParser(description=__doc__)
    p.add_argument("directory")
    p.add_argument("--samples", type=int, default=1000, help="number of images; the click table has 100x as many rows")
    args = p.parse_args()
    rng = np.random.default_rng(1)
    for sub in "images", "records", "clicks", "embeddings":
        os.makedirs(os.path.join(args.directory, sub), exist_ok=True)
    index = {"images": [], "records": [], "clicks": [], "embeddings": []}

    def write(sub, name, data, *more):
        with open(os.path.join(args.directory, sub, name), "wb") as f:
            f.write(data)
        index[sub].append([f"{sub}/{name}", *more])

    for i in range(args.samples):
        label = int(rng.integers(CLASSES))
        write("images", f"{i:06d}.jpg", make_image(rng, label), label)
    for shard in range(SHARDS):
        write("clicks", f"{shard}.bin", clicks(rng, args.samples * 100 // SHARDS).tobytes())
        write("embeddings", f"{shard}.bin", rng.normal(0, 0.1, (EMBEDDING_ROWS, EMBEDDING_WIDTH)).astype("<f4").tobytes())
    records(args.directory, index)
    with open(os.path.join(args.directory, "index.json"), "w", encoding="utf-8") as f:
        json.dump(index, f)


def records(directory, index):
    """Copies the images into TFRecords, if TensorFlow is installed."""
    try:
        import tensorflow as tf
    except ImportError:
        return
    for shard in range(SHARDS):
        name = f"records/{shard}.tfrecord"
        with tf.io.TFRecordWriter(os.path.join(directory, name)) as w:
            for image, label in index["images"][shard::SHARDS]:
                with open(os.path.join(directory, image), "rb") as f:
                    w.write(bytes([label]) + f.read())
        index["records"].append([name])


if __name__ == "__main__":
    main()
