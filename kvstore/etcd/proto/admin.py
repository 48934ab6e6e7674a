"""The messages of etcd's API 3.7 about the cluster itself: its members, their maintenance, users and roles.

As in `messages.py`, the names are etcd's own.
"""

from enum import IntEnum

from kvstore.etcd.proto.fields import BOOL, BYTES, INT64, STRING, UINT32, UINT64, Message, field, repeated
from kvstore.etcd.proto.messages import Response

# --- Cluster ---


class Member(Message):
    ID: int = field(1, UINT64)
    name: str = field(2, STRING)
    peerURLs: list[str] = repeated(3, STRING)
    clientURLs: list[str] = repeated(4, STRING)
    isLearner: bool = field(5, BOOL)


class MemberAddRequest(Message):
    peerURLs: list[str] = repeated(1, STRING)
    isLearner: bool = field(2, BOOL)


class MemberAddResponse(Response):
    member: Member | None = field(2, Member)
    members: list[Member] = repeated(3, Member)


class MemberRemoveRequest(Message):
    ID: int = field(1, UINT64)


class MemberRemoveResponse(Response):
    members: list[Member] = repeated(2, Member)


class MemberUpdateRequest(Message):
    ID: int = field(1, UINT64)
    peerURLs: list[str] = repeated(2, STRING)


class MemberUpdateResponse(Response):
    members: list[Member] = repeated(2, Member)


class MemberListRequest(Message):
    linearizable: bool = field(1, BOOL)


class MemberListResponse(Response):
    members: list[Member] = repeated(2, Member)


class MemberPromoteRequest(Message):
    ID: int = field(1, UINT64)


class MemberPromoteResponse(Response):
    members: list[Member] = repeated(2, Member)


# --- Maintenance ---


class AlarmAction(IntEnum):
    GET = 0
    ACTIVATE = 1
    DEACTIVATE = 2


class AlarmType(IntEnum):
    NONE = 0
    NOSPACE = 1
    CORRUPT = 2


class AlarmRequest(Message):
    action: AlarmAction = field(1, AlarmAction)
    memberID: int = field(2, UINT64)
    alarm: AlarmType = field(3, AlarmType)


class AlarmMember(Message):
    memberID: int = field(1, UINT64)
    alarm: AlarmType = field(2, AlarmType)


class AlarmResponse(Response):
    alarms: list[AlarmMember] = repeated(2, AlarmMember)


class StatusRequest(Message): ...


class DowngradeInfo(Message):
    enabled: bool = field(1, BOOL)
    targetVersion: str = field(2, STRING)


class StatusResponse(Response):
    version: str = field(2, STRING)
    dbSize: int = field(3, INT64)
    leader: int = field(4, UINT64)
    raftIndex: int = field(5, UINT64)
    raftTerm: int = field(6, UINT64)
    raftAppliedIndex: int = field(7, UINT64)
    errors: list[str] = repeated(8, STRING)
    dbSizeInUse: int = field(9, INT64)
    isLearner: bool = field(10, BOOL)
    storageVersion: str = field(11, STRING)
    dbSizeQuota: int = field(12, INT64)
    downgradeInfo: DowngradeInfo | None = field(13, DowngradeInfo)


class DefragmentRequest(Message): ...


class DefragmentResponse(Response): ...


class HashRequest(Message): ...


class HashResponse(Response):
    hash: int = field(2, UINT32)


class HashKVRequest(Message):
    revision: int = field(1, INT64)


class HashKVResponse(Response):
    hash: int = field(2, UINT32)
    compact_revision: int = field(3, INT64)
    hash_revision: int = field(4, INT64)


class SnapshotRequest(Message): ...


class SnapshotResponse(Response):
    remaining_bytes: int = field(2, UINT64)
    blob: bytes = field(3, BYTES)
    version: str = field(4, STRING)


class MoveLeaderRequest(Message):
    targetID: int = field(1, UINT64)


class MoveLeaderResponse(Response): ...


class DowngradeAction(IntEnum):
    VALIDATE = 0
    ENABLE = 1
    CANCEL = 2


class DowngradeRequest(Message):
    action: DowngradeAction = field(1, DowngradeAction)
    version: str = field(2, STRING)


class DowngradeResponse(Response):
    version: str = field(2, STRING)


# --- Auth ---


class UserAddOptions(Message):
    no_password: bool = field(1, BOOL)


class PermissionType(IntEnum):
    READ = 0
    WRITE = 1
    READWRITE = 2


class Permission(Message):
    permType: PermissionType = field(1, PermissionType)
    key: bytes = field(2, BYTES)
    range_end: bytes = field(3, BYTES)


class AuthDisableRequest(Message): ...


class AuthDisableResponse(Response): ...


class AuthEnableRequest(Message): ...


class AuthEnableResponse(Response): ...


class AuthRoleAddRequest(Message):
    name: str = field(1, STRING)


class AuthRoleAddResponse(Response): ...


class AuthRoleDeleteRequest(Message):
    role: str = field(1, STRING)


class AuthRoleDeleteResponse(Response): ...


class AuthRoleGetRequest(Message):
    role: str = field(1, STRING)


class AuthRoleGetResponse(Response):
    perm: list[Permission] = repeated(2, Permission)


class AuthRoleGrantPermissionRequest(Message):
    name: str = field(1, STRING)
    perm: Permission | None = field(2, Permission)


class AuthRoleGrantPermissionResponse(Response): ...


class AuthRoleListRequest(Message): ...


class AuthRoleListResponse(Response):
    roles: list[str] = repeated(2, STRING)


class AuthRoleRevokePermissionRequest(Message):
    role: str = field(1, STRING)
    key: bytes = field(2, BYTES)
    range_end: bytes = field(3, BYTES)


class AuthRoleRevokePermissionResponse(Response): ...


class AuthStatusRequest(Message): ...


class AuthStatusResponse(Response):
    enabled: bool = field(2, BOOL)
    authRevision: int = field(3, UINT64)


class AuthUserAddRequest(Message):
    name: str = field(1, STRING)
    password: str = field(2, STRING)
    options: UserAddOptions | None = field(3, UserAddOptions)
    hashedPassword: str = field(4, STRING)


class AuthUserAddResponse(Response): ...


class AuthUserChangePasswordRequest(Message):
    name: str = field(1, STRING)
    password: str = field(2, STRING)
    hashedPassword: str = field(3, STRING)


class AuthUserChangePasswordResponse(Response): ...


class AuthUserDeleteRequest(Message):
    name: str = field(1, STRING)


class AuthUserDeleteResponse(Response): ...


class AuthUserGetRequest(Message):
    name: str = field(1, STRING)


class AuthUserGetResponse(Response):
    roles: list[str] = repeated(2, STRING)


class AuthUserGrantRoleRequest(Message):
    user: str = field(1, STRING)
    role: str = field(2, STRING)


class AuthUserGrantRoleResponse(Response): ...


class AuthUserListRequest(Message): ...


class AuthUserListResponse(Response):
    users: list[str] = repeated(2, STRING)


class AuthUserRevokeRoleRequest(Message):
    name: str = field(1, STRING)
    role: str = field(2, STRING)


class AuthUserRevokeRoleResponse(Response): ...


class AuthenticateRequest(Message):
    name: str = field(1, STRING)
    password: str = field(2, STRING)


class AuthenticateResponse(Response):
    token: str = field(2, STRING)
