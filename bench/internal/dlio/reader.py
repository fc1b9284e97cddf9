"""DLIO's reader of NumPy files, without a cost that grows with the data set.

DLIO 2.0.0 formats its whole index of files for a debug message at every sample, even if debugging
is off. That takes longer than the read. All I/O remains DLIO's.
"""

from dlio_benchmark.reader.npy_reader import NPYReader


class Index(dict):
    def __repr__(self):
        return "the index"


class Reader(NPYReader):
    def __init__(self, dataset_type, thread_index, epoch):
        super().__init__(dataset_type, thread_index, epoch)
        self.global_index_map = Index(self.global_index_map)
