"""Access to Forebay, a distributed caching file system.

Installing this package registers ``forebay://`` with fsspec, and so with pandas, Dask and Hugging
Face datasets::

    pandas.read_parquet("forebay:///sales/2026.parquet")

The modules :mod:`forebay.torch` and :mod:`forebay.tensorflow` feed training jobs.
"""

from forebay._errors import ForebayError
from forebay._filesystem import ForebayFileSystem

__all__ = ["ForebayError", "ForebayFileSystem"]
