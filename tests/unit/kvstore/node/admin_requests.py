"""Every admin request, for the tests of who may make it."""

from kvstore.protocol import admin

# Each is refused for another reason, or is fulfilled already.
ADMIN_REQUESTS = (
    admin.ListMembers(),
    admin.AddMember("n1", "ipc:///memory/n1/peer", False),
    admin.AddSpare("n1", "ipc:///memory/n1/peer"),
    admin.PromoteMember("n1"),
    admin.DemoteMember("nobody", False),
    admin.RemoveMember("nobody", False),
    admin.ReplaceMember("nobody", "n1", ""),
    admin.SetMembers((("n1", ""), ("n2", ""), ("n3", "")), False),
    admin.UpdateMember("n1", "ipc:///memory/n1/peer", False),
    admin.Initialise(bytes(16)),
    admin.WantVoters(3),
)
