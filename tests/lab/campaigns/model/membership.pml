/* Who counts for a majority, while volumes vanish and return and the autopilot changes the members.
 *
 * n1 to n3 vote at first, and n4 is a learner. A step is what one node does with one message. A message that
 * is lost or late is a step that is not taken, so there are no cuts, crashes or timers here: a leader may be
 * silent for any time, and may campaign again as if it had restarted.
 *
 * All logs are paths in one tree of entries, and each entry has the whole configuration. Entry 0 is the empty
 * log. A leader's first entry stands for the writes of its term. Sets of nodes and of entries are bit masks.
 *
 * Bounds, which __main__.py sets: ENTRIES in the tree, TERMS, IDS of one node, and the SHAKY nodes, whose
 * volumes vanish. A name that begins with BUG_ plants a fault, and is 0 unless it is set.
 */

typedef Entry {
    byte path;                          /* this entry and all before it */
    unsigned term : 2;
    unsigned voters : 4;
    unsigned outgoing : 4;              /* the old voters of a joint configuration, or else the voters */
    byte ids                            /* two bits for the storage id of each name */
}
typedef Volume {
    unsigned id : 2;
    unsigned ticket : 2;                /* the id that it offers for its next beginning, or 0 */
    unsigned term : 2;
    bit has_identity;                   /* without one, the node only says hello */
    unsigned last : 4
}
Entry entry[ENTRIES + 1];
Volume disk[4], away[4];                /* what is mounted, and what is not */
byte entries = 1, drawn[4];             /* how many entries and tickets there are */
byte leaders, acks[4];                  /* who has acknowledged the last entry of each leader */
byte committed = 1, led = 2;            /* for the invariants: the last committed entry, and the terms so far */
hidden byte k, e, counted;

#define BIT(n)          (1 << (n))
#define HAS(set, n)     (((set) >> (n)) & 1)
#define SIZE(set)       (HAS(set, 0) + HAS(set, 1) + HAS(set, 2) + HAS(set, 3))
#define OWN(n)          entry[disk[n].last]                     /* the configuration in force at a node */
#define ID_IN(at, n)    ((at.ids >> 2 * (n)) & 3)
#define IS_IN(at, n)    (disk[n].has_identity && ID_IN(at, n) == disk[n].id)
#define IS_JOINT(at)    (at.voters != at.outgoing)
#define QUORUM(at, set) (2 * SIZE((set) & at.voters) > SIZE(at.voters) && \
                         2 * SIZE((set) & at.outgoing) > SIZE(at.outgoing))
#define LOG_HAS(n, at)  (OWN(n).path & BIT((at) - 1))
#define MEMBERS(at)     (IS_IN(at, 0) | IS_IN(at, 1) << 1 | IS_IN(at, 2) << 2 | IS_IN(at, 3) << 3)

/* raft/core. All nodes listen to all here, which covers whatever news and hellos make of the connections.
 * Release 0.4 counted by name whomever it listened to, also after news of a later configuration. */
#define COUNTS(n, from) (IS_IN(OWN(n), from) || \
                         BUG_COUNT_BY_NAME && committed > disk[n].last && IS_IN(entry[committed], from))
#define MAY_VOTE(n)     (disk[n].has_identity && (disk[n].last == 0 || IS_IN(OWN(n), n)))
#define IS_AHEAD(n, of) (OWN(n).term > OWN(of).term || OWN(n).term == OWN(of).term && disk[n].last >= disk[of].last)
#define IS_SETTLED(n)   (HAS(leaders, n) && QUORUM(OWN(n), acks[n]))

/* kvstore/seeds/member.py. Release 0.4 took the index of its snapshot for the age of its configuration. */
#define IS_AFTER_SNAPSHOT(n) (disk[n].last == committed && entry[committed].term > entry[committed - 1].term)
#define ASKS(n)         (!disk[n].has_identity || \
                         !IS_IN(entry[committed], n) && !(BUG_COMPARE_INDEXES && IS_AFTER_SNAPSHOT(n)))
/* kvstore/seeds/autopilot.py. A hold is an alarm. The last ticket stands for "once in a day". */
#define IS_OFFERED(at, n) (disk[n].ticket && ID_IN(at, n) == disk[n].ticket)
#define IS_HELD(by, n)  (!QUORUM(OWN(by), MEMBERS(OWN(by)) & ~BIT(n)) || !disk[n].ticket && drawn[n] == IDS - 1)

#define CHECK(number, holds, what) \
    if :: HAS(SKIP, number) || (holds) :: else -> printf("BROKEN %d: ", number); printf(what); assert(false) fi

inline count(from) {
    CHECK(2, IS_IN(OWN(_pid), from), "a node counts a storage id that its configuration does not have\n")
}

inline acknowledge(from) {
    count(from);
    acks[_pid] = acks[_pid] | BIT(from);
    if
    :: IS_SETTLED(_pid) && disk[_pid].last > committed ->
        CHECK(1, LOG_HAS(_pid, committed), "a leader commits a log that lacks a committed entry\n");
        committed = disk[_pid].last;
        printf("entry %d is committed\n", committed)
    :: else
    fi;
    if :: IS_SETTLED(_pid) -> acks[_pid] = 15 :: else fi     /* further ones change nothing */
}

/* One voter more or less takes one entry, and a larger change goes through a joint configuration. */
inline append(new_voters, old_voters, new_ids) {
    entries++;
    entry[entries].path = OWN(_pid).path | BIT(entries - 1);
    entry[entries].term = disk[_pid].term;
    entry[entries].voters = new_voters;
    entry[entries].outgoing = (SIZE((new_voters) ^ (old_voters)) > 1 -> old_voters : new_voters);
    entry[entries].ids = new_ids;
    disk[_pid].last = entries;
    printf("n%d appends entry %d: the voters are", _pid + 1, entries);
    for (k : 0 .. 3) { if :: HAS(OWN(_pid).voters, k) -> printf(" n%d", k + 1) :: else fi };
    if :: IS_JOINT(OWN(_pid)) -> printf(", jointly with the former ones\n") :: else -> printf("\n") fi;
    acks[_pid] = 0;
    acknowledge(_pid)
}

inline follow(n, new_term) {
    disk[n].term = new_term; leaders = leaders & ~BIT(n); acks[n] = 0
}

/* An election that is lost only raises terms, so a candidate may choose any later term instead. */
inline campaign(asked, new_term) {
    counted = 0;
    for (k : 0 .. 3) {
        if
        :: (HAS(asked, k) || k == _pid) && MAY_VOTE(k) && disk[k].term < new_term && IS_AHEAD(_pid, k) &&
           COUNTS(_pid, k) -> counted = counted | BIT(k)
        :: else
        fi
    };
    if
    :: HAS(counted, _pid) && QUORUM(OWN(_pid), counted) ->
        for (k : 0 .. 3) {
            if
            :: HAS(counted, k) ->
                printf("n%d, with storage id %d and a log up to entry %d, votes for n%d\n",
                       k + 1, disk[k].id, disk[k].last, _pid + 1);
                count(k); follow(k, new_term)
            :: else
            fi
        };
        printf("n%d leads term %d\n", _pid + 1, new_term);
        CHECK(1, new_term < entry[committed].term || LOG_HAS(_pid, committed), "a leader lacks a committed entry\n");
        CHECK(1, !HAS(led, new_term), "a term has two leaders\n");
        led = led | BIT(new_term); leaders = leaders | BIT(_pid);
        if :: entries < ENTRIES -> append(OWN(_pid).voters, OWN(_pid).outgoing, OWN(_pid).ids)
           :: else -> leaders = leaders & ~BIT(_pid)
        fi
    :: else
    fi
}

/* A transfer takes a step for each entry. A node follows a leader whatever their storage ids are. */
inline send(to) {
    d_step {
        HAS(leaders, _pid) && to != _pid && disk[to].has_identity && disk[to].term <= disk[_pid].term &&
        disk[to].last != disk[_pid].last ->
        follow(to, disk[_pid].term);
        e = 1;
        do :: LOG_HAS(_pid, e) && !LOG_HAS(to, e) -> break :: else -> e++ od;
        disk[to].last = e;
        printf("n%d gets entry %d from n%d\n", to + 1, e, _pid + 1);
        if :: e == disk[_pid].last && COUNTS(_pid, to) -> acknowledge(to) :: else fi
    }
}

#define MAY_CHANGE (IS_SETTLED(_pid) && !IS_JOINT(OWN(_pid)) && HAS(OWN(_pid).voters, _pid) && entries < ENTRIES)

/* The applicant becomes a learner with the id of its ticket, in one change. */
inline rebuild(n) {
    d_step {
        MAY_CHANGE && ASKS(n) && disk[n].ticket && !IS_OFFERED(OWN(_pid), n) && !IS_HELD(_pid, n) ->
        printf("n%d begins to rebuild n%d with storage id %d\n", _pid + 1, n + 1, disk[n].ticket);
        append(OWN(_pid).voters & ~BIT(n), OWN(_pid).voters, OWN(_pid).ids & ~(3 << 2 * n) | disk[n].ticket << 2 * n)
    }
}

/* Any two or more nodes become the voters. A new one has caught up with the leader. */
#define IS_READY(n) (HAS(OWN(_pid).voters, n) || !HAS(set, n) || IS_IN(OWN(_pid), n) && LOG_HAS(n, disk[_pid].last))
inline move_votes() {
    if
    :: SIZE(set) > 1 && set != OWN(_pid).voters && IS_READY(0) && IS_READY(1) && IS_READY(2) && IS_READY(3) ->
        append(set, OWN(_pid).voters, OWN(_pid).ids)
    :: else
    fi
}

#define swap(field) k = disk[_pid].field; disk[_pid].field = away[_pid].field; away[_pid].field = k

/* A hello may be of any age, so it tells any entry on the path to this one. */
#define TOLD (BUG_JOIN_EARLY -> entries : committed)
inline join() {
    for (e : 1 .. TOLD) {
        if
        :: HAS(entry[TOLD].path, e - 1) && IS_OFFERED(entry[e], _pid) &&
           !HAS(entry[e].voters | entry[e].outgoing, _pid) ->
            printf("n%d hears of entry %d, and begins empty with storage id %d\n", _pid + 1, e, disk[_pid].ticket);
            CHECK(4, !disk[_pid].has_identity || HAS(entry[committed].path, e - 1) && !IS_IN(entry[committed], _pid),
                  "a node moves data before a committed configuration has given it a new place\n");
            disk[_pid].id = disk[_pid].ticket; disk[_pid].ticket = 0; disk[_pid].has_identity = 1;
            disk[_pid].last = 0; follow(_pid, 0)
        :: else
        fi
    }
}

active [4] proctype node() {
    byte set, term;
    d_step {
        entry[1].path = 1; entry[1].term = 1; entry[1].voters = 7; entry[1].outgoing = 7;
        disk[_pid].has_identity = 1; disk[_pid].last = 1; disk[_pid].term = 1;
        if :: _pid == 0 -> leaders = 1; acks[0] = 15; printf("n1 leads term 1, and the voters are n1 n2 n3\n") :: else fi
    };
end:
    do
    :: atomic {
        disk[_pid].last && disk[_pid].term < TERMS -> select(set : 0 .. 15); select(term : 2 .. TERMS);
        d_step { campaign(set, term); set = 0; term = 0 }
    }
    :: send(0) :: send(1) :: send(2) :: send(3)
    :: rebuild(0) :: rebuild(1) :: rebuild(2) :: rebuild(3)
    :: atomic { MAY_CHANGE -> select(set : 3 .. 15); d_step { move_votes(); set = 0 } }
    :: d_step {
        IS_SETTLED(_pid) && IS_JOINT(OWN(_pid)) && entries < ENTRIES ->
        append(OWN(_pid).voters, OWN(_pid).voters, OWN(_pid).ids)
    }
    :: d_step {
        HAS(SHAKY, _pid) -> swap(id); swap(ticket); swap(term); swap(has_identity); swap(last);
        follow(_pid, disk[_pid].term);
        if :: disk[_pid].has_identity -> printf("n%d starts on its volume with storage id %d\n", _pid + 1, disk[_pid].id)
           :: else -> printf("n%d starts on an empty disk\n", _pid + 1)
        fi
    }
    :: d_step {
        ASKS(_pid) && !disk[_pid].ticket && drawn[_pid] < IDS - 1 -> drawn[_pid]++; disk[_pid].ticket = drawn[_pid];
        printf("n%d asks for a place, with a ticket for storage id %d\n", _pid + 1, drawn[_pid])
    }
    :: d_step { disk[_pid].ticket -> join(); skip }
    /* Whoever asks is rebuilt or held, by rebuild(). So a node is stuck if it has no place, and does not ask. */
    :: d_step {
        !IS_IN(entry[committed], _pid) && !ASKS(_pid) ->
        CHECK(6, false, "a node has no place, and neither asks for one nor raises an alarm\n")
    }
    od
}
