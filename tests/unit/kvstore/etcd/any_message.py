"""Random messages of any kind, and the same messages in Google's protobuf, made from our table."""

import functools
from enum import IntEnum

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from hypothesis import strategies as st

from kvstore.etcd.proto import admin, messages
from kvstore.etcd.proto.fields import BOOL, BYTES, INT64, STRING, UINT32, UINT64, Message, kind_of

ALL = [
    each
    for each in {**vars(messages), **vars(admin)}.values()
    if isinstance(each, type) and issubclass(each, Message) and each is not Message
]
INTEGERS = {INT64: (-(2**63), 2**63 - 1), UINT64: (0, 2**64 - 1), UINT32: (0, 2**32 - 1)}


def any_value(kind, depth):
    if kind in INTEGERS:
        least, most = INTEGERS[kind]
        return st.one_of(st.integers(least, most), st.integers(0, 300))
    if kind in (BOOL, BYTES, STRING):
        return {BOOL: st.booleans(), BYTES: st.binary(max_size=200), STRING: st.text(max_size=20)}[kind]
    return st.sampled_from(kind) if issubclass(kind, IntEnum) else any_message(kind, depth - 1)


@functools.cache
def any_message(kind, depth=3):
    """Each field may be set. At the innermost depth no message has others in it."""
    fields, choices = {}, {}
    for name, field in kind.FIELDS.items():
        field_kind = kind_of(kind, field)
        if depth == 0 and isinstance(field_kind, type) and issubclass(field_kind, Message):
            continue
        values = any_value(field_kind, depth)
        if field.is_choice:
            choices[name] = values
        else:
            fields[name] = st.lists(values, max_size=3) if field.is_repeated else values
    chosen = st.one_of(
        st.just({}), *(st.fixed_dictionaries({name: values}) for name, values in choices.items())
    )
    return st.builds(
        lambda fields, choice: kind(**fields, **choice), st.fixed_dictionaries({}, optional=fields), chosen
    )


any_kind = st.sampled_from(ALL).flatmap(any_message)


@functools.cache
def google_classes():
    """Classes of Google's protobuf for every message, by name."""
    types = descriptor_pb2.FieldDescriptorProto
    scalars = {
        INT64: types.TYPE_INT64,
        UINT64: types.TYPE_UINT64,
        UINT32: types.TYPE_UINT32,
        BOOL: types.TYPE_BOOL,
        BYTES: types.TYPE_BYTES,
        STRING: types.TYPE_STRING,
    }
    file = descriptor_pb2.FileDescriptorProto(name="table.proto", package="table", syntax="proto3")
    enums = set()
    for kind in ALL:
        made = file.message_type.add(name=kind.__name__)
        if any(field.is_choice for field in kind.FIELDS.values()):
            made.oneof_decl.add(name="the_choice")
        for name, field in kind.FIELDS.items():
            own = kind_of(kind, field)
            row = made.field.add(name=name, number=field.number, json_name=name)
            row.label = types.LABEL_REPEATED if field.is_repeated else types.LABEL_OPTIONAL
            if field.is_choice:
                row.oneof_index = 0
            if own in scalars:
                row.type = scalars[own]
                continue
            is_enum = issubclass(own, IntEnum)
            row.type = types.TYPE_ENUM if is_enum else types.TYPE_MESSAGE
            scope = f"{own.__name__}Scope." if is_enum else ""
            row.type_name = f".table.{scope}{own.__name__}"
            if is_enum:
                enums.add(own)
    for each in enums:
        # Names of members are unique where their enum is defined, so each has a message around it.
        made = file.message_type.add(name=f"{each.__name__}Scope").enum_type.add(name=each.__name__)
        for member in each:
            made.value.add(name=member.name, number=member.value)
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return {
        kind: message_factory.GetMessageClass(pool.FindMessageTypeByName(f"table.{kind.__name__}"))
        for kind in ALL
    }


def as_google_has_it(message):
    """The same message, its fields set one by one."""
    made = google_classes()[type(message)]()
    _copy(message, made)
    return made


def _copy(message, made):
    for name, field in message.FIELDS.items():
        value = getattr(message, name)
        if field.is_repeated:
            for item in value:
                if isinstance(item, Message):
                    _copy(item, getattr(made, name).add())
                else:
                    getattr(made, name).append(item)
        elif isinstance(value, Message):
            getattr(made, name).SetInParent()
            _copy(value, getattr(made, name))
        elif value is not None:
            setattr(made, name, value)
