"""The messages of the protocol, built from the descriptors that ``make proto`` generates."""

from importlib import resources
from types import SimpleNamespace
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

Message = Any


def _load() -> Any:
    encoded = resources.files(__package__).joinpath("forebay.binpb").read_bytes()
    pool, names = descriptor_pool.DescriptorPool(), {}
    for file in descriptor_pb2.FileDescriptorSet.FromString(encoded).file:
        added = pool.AddSerializedFile(file.SerializeToString())
        for name, message in added.message_types_by_name.items():
            names[name] = message_factory.GetMessageClass(message)
        for enum in added.enum_types_by_name.values():
            names.update({value.name: value.number for value in enum.values})
    return SimpleNamespace(**names)


#: Has each message and each value of an enum as an attribute.
pb = _load()
