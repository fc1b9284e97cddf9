"""For each directory on standard input, prints the SHA-256 or the error of its files, and then an empty line."""

import hashlib
import sys

from forebay import ForebayFileSystem

fs = ForebayFileSystem()
for line in sys.stdin:
    root = line.strip()
    for path, data in fs.cat(fs.find(root), on_error="return").items():
        outcome = f"error: {data}" if isinstance(data, Exception) else hashlib.sha256(data).hexdigest()
        print(path.removeprefix(root + "/"), outcome, sep="\t")
    print(flush=True)
