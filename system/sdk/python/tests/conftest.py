"""These tests need the cluster that ``make test-python`` starts."""

import os
import urllib.request
import uuid

import fsspec
import pytest


@pytest.fixture
def fs():
    return fsspec.filesystem("forebay")


@pytest.fixture
def home(fs):
    """A new directory."""
    path = f"/{uuid.uuid4().hex}"
    fs.mkdir(path)
    return path


@pytest.fixture
def control():
    """Sends a command to the test's cluster, and returns the response."""
    return lambda command: urllib.request.urlopen(f"{os.environ['TEST_CONTROL']}/{command}").read().decode()
