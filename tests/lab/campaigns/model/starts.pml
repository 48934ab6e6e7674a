/* Who votes while a configuration lacks storage ids, and what happens when two clusters meet.
 *
 * It follows storages.py, founding.py and contradictions.py in raft/core.
 * There are three nodes, and START says how their cluster began. Steps and logs are as in membership.pml, but the
 * tree of entries has a branch for each founding. A founding's mark is the number of its first entry. Nodes compare
 * entries by index and term, as in Raft. Only the invariants see which entry is which.
 *
 * Bounds, which __main__.py sets: ENTRIES in the tree, TERMS, and MOUNTS, the number of times that a volume vanishes
 * or returns. A name that begins with BUG_ plants a fault, and is 0 unless it is set.
 */

#define LIST      1                     /* all are empty, and have a list of all three */
#define GROWN     2                     /* n1 began with a list of itself alone, and the others joined */
#define RECOVERED 3                     /* the same, from a snapshot that names n1 without an id. Nobody has a list */
#define UPGRADED  4                     /* an earlier release has left a configuration without ids */
#define COPIED    5                     /* all ids are known, and a volume is exchanged for an old copy of itself */

#define NEW       0                     /* the rights of a directory */
#define JOINED    1
#define BY_NAME   2

typedef Entry {
    unsigned path : 7;                  /* this entry and all before it */
    unsigned terms : 14;                /* two bits for the term at each index of the path */
    unsigned index : 3;
    unsigned term : 2;
    unsigned mark : 3;
    unsigned voters : 3;
    unsigned ids : 6;                   /* two bits for the storage id of each name, or 0 */
    bit binds                           /* the path has a write or a change after the founding */
}
typedef Volume {
    unsigned id : 2;
    unsigned right : 2;
    unsigned term : 2;
    unsigned last : 3;
    unsigned commit : 3;
    bit is_fenced;
    bit has_met_owner                   /* for the invariants: a leader has told a sole founder of its other id */
}
Entry entry[ENTRIES + 1];
Volume disk[3], away[3];
byte entries, mounts, leaders, acks[3];
byte settled;                           /* the leaders that have committed an entry of their term */
byte committed[ENTRIES + 1];            /* for the invariants: the last committed entry of each founding, */
byte led[ENTRIES + 1];                  /* and its terms so far */
byte forgetful;                         /* the foundings of which a node has given up a no-op, after a lost disk */
bit is_term_shared;                     /* an old copy has voted twice in a term */
hidden byte k, e, counted;

#define BIT(n)          (1 << (n))
#define HAS(set, n)     (((set) >> (n)) & 1)
#define SIZE(set)       (HAS(set, 0) + HAS(set, 1) + HAS(set, 2))
#define OWN(n)          entry[disk[n].last]
#define MARK(n)         OWN(n).mark
#define ID_AT(n, of)    ((OWN(n).ids >> 2 * (of)) & 3)
#define WITH_ID(n)      (OWN(_pid).ids & ~(3 << 2 * n) | disk[n].id << 2 * n)
#define LISTED(n)       (START == GROWN -> n == 0 : (START == RECOVERED -> 0 : 7))
#define VOTERS(n)       (disk[n].last -> OWN(n).voters : LISTED(n))
#define QUORUM(n, set)  (2 * SIZE((set) & VOTERS(n)) > SIZE(VOTERS(n)))
#define LOG_HAS(n, at)  ((OWN(n).path & entry[at].path) == entry[at].path)
#define MATCHES(n, at)  ((OWN(n).terms & BIT(2 * entry[at].index) - 1) == entry[at].terms)
#define IS_AHEAD(n, of) (OWN(n).term > OWN(of).term || OWN(n).term == OWN(of).term && OWN(n).index >= OWN(of).index)

/* A node belongs to a founding for good once it knows that to be committed. */
#define IS_BOUND(n)     (entry[disk[n].commit].mark || OWN(n).binds && !BUG_BIND_LATE)
#define IS_FOUNDING(n)  (!MARK(n) && disk[n].right == NEW)
#define IGNORES(n, from) (IS_BOUND(n) && MARK(n) != MARK(from) && !BUG_ONE_CLUSTER && \
                          (IS_BOUND(from) || !BUG_HEAR_FOUNDERS))
#define MISTAKES(n, of) (ID_AT(n, of) && ID_AT(n, of) != disk[of].id)
#define IS_ALONE(n)     (MARK(n) && entry[MARK(n)].voters == BIT(n) && OWN(n).ids == disk[n].id << 2 * n)

/* Who votes, and who is counted. */
#define IS_UNMARKED(n)  (START == UPGRADED && MARK(n) == 1)
#define COUNTS(n, from) (ID_AT(n, from) -> ID_AT(n, from) == disk[from].id : \
                         IS_FOUNDING(n) || IS_UNMARKED(n) && disk[from].right == BY_NAME || BUG_COUNT_BY_NAME)
#define VOTES_FOR(n, it) (!disk[n].is_fenced && !IGNORES(n, it) && (MARK(n) -> COUNTS(n, n) : \
                          ID_AT(it, n) == disk[n].id || IS_FOUNDING(n) && (!MARK(it) || BUG_COUNT_BY_NAME)))

/* An old copy loses entries. So does a node that gives a founding up and returns to it, but only no-ops before the
 * first write. BUG_MIND_NO_OPS changes no rule: it shows this limit of the design. */
#define MAY_BE_LOST(at) (START == COPIED && mounts || HAS(forgetful, entry[at].mark) && !entry[at].binds)

#define CHECK(number, holds, what) \
    if :: HAS(SKIP, number) || (holds) :: else -> printf("BROKEN %d: ", number); printf(what); assert(false) fi

inline follow(n, new_term) {
    disk[n].term = new_term; leaders = leaders & ~BIT(n); settled = settled & ~BIT(n); acks[n] = 0
}

inline acknowledge(from) {
    CHECK(1, is_term_shared || LOG_HAS(from, disk[_pid].last), "a node acknowledges an entry that it lacks\n");
    acks[_pid] = acks[_pid] | BIT(from);
    if
    :: QUORUM(_pid, acks[_pid]) && disk[_pid].commit != disk[_pid].last ->
        printf("entry %d is committed\n", disk[_pid].last);
        disk[_pid].commit = disk[_pid].last; settled = settled | BIT(_pid); acks[_pid] = 7;
        CHECK(1, MAY_BE_LOST(committed[MARK(_pid)]) || LOG_HAS(_pid, committed[MARK(_pid)]),
              "a leader commits a log that lacks a committed entry\n");
        CHECK(7, !disk[_pid].has_met_owner, "a sole founder serves after it has heard that its name is taken\n");
        committed[MARK(_pid)] = disk[_pid].last;
        for (k : 1 .. ENTRIES) {
            CHECK(3, k == MARK(_pid) || !committed[k] || mounts && START != RECOVERED,
                  "a second cluster serves, though no node with a list has lost its disk\n")
        }
    :: else
    fi; skip
}

inline extend(new_mark, new_voters, new_ids, is_binding) {
    e = entries + 1;
    entry[e].path = OWN(_pid).path | BIT(entries);
    entry[e].terms = OWN(_pid).terms | disk[_pid].term << 2 * OWN(_pid).index;
    entry[e].index = OWN(_pid).index + 1; entry[e].term = disk[_pid].term;
    entry[e].mark = new_mark; entry[e].voters = new_voters; entry[e].ids = new_ids;
    entry[e].binds = OWN(_pid).binds || is_binding;
    entries = e; disk[_pid].last = e;
    printf("n%d appends entry %d of founding %d: the storage ids are %d %d %d, and the voters",
           _pid + 1, e, MARK(_pid), ID_AT(_pid, 0), ID_AT(_pid, 1), ID_AT(_pid, 2));
    for (k : 0 .. 2) { if :: HAS(OWN(_pid).voters, k) -> printf(" n%d", k + 1) :: else fi };
    printf("\n")
}

inline append(next_voters, next_ids, is_more_than_no_op) {
    k = (MARK(_pid) -> MARK(_pid) : entries + 1);
    extend(k, next_voters, next_ids, is_more_than_no_op);
    led[MARK(_pid)] = led[MARK(_pid)] | BIT(disk[_pid].term);
    acks[_pid] = 0;
    acknowledge(_pid)
}

/* Any member may be out of reach, so an empty node asks nobody here. Its questions only prevent foundings. */
inline campaign(asked, new_term) {
    counted = 0;
    for (k : 0 .. 2) {
        if
        :: HAS(asked & VOTERS(_pid), k) && VOTES_FOR(k, _pid) && disk[k].term < new_term && IS_AHEAD(_pid, k) &&
           COUNTS(_pid, k) -> counted = counted | BIT(k)
        :: else
        fi
    };
    if
    :: HAS(counted, _pid) && QUORUM(_pid, counted) ->
        for (k : 0 .. 2) {
            if :: HAS(counted, k) -> printf("n%d votes for n%d\n", k + 1, _pid + 1) :: else fi
        };
        printf("n%d leads term %d\n", _pid + 1, new_term);
        CHECK(1, MAY_BE_LOST(committed[MARK(_pid)]) || new_term < entry[committed[MARK(_pid)]].term ||
                 LOG_HAS(_pid, committed[MARK(_pid)]), "a leader lacks a committed entry\n");
        is_term_shared = is_term_shared || HAS(led[MARK(_pid)], new_term);
        CHECK(1, START == COPIED || !is_term_shared, "a term of one cluster has two leaders\n");
        if
        :: entries < ENTRIES ->
            for (k : 0 .. 2) { if :: HAS(counted, k) -> follow(k, new_term) :: else fi };
            leaders = leaders | BIT(_pid);
            if :: MARK(_pid) -> append(OWN(_pid).voters, OWN(_pid).ids, 0) :: else fi
        :: else
        fi
    :: else
    fi
}

/* The first entry has the ids that the leader has heard, of which some may be gone by now. */
inline recall(n) {
    if
    :: HAS(VOTERS(_pid), n) -> set = set | disk[n].id << 2 * n
    :: HAS(VOTERS(_pid), n) && n != _pid && disk[n].id > 1 -> set = set | 1 << 2 * n
    :: n != _pid
    fi
}

inline found() {
    counted = VOTERS(_pid);
    if :: counted == BIT(_pid) || set != disk[_pid].id << 2 * _pid -> append(counted, set, 0) :: else fi
}

#define LEADS       (HAS(leaders, _pid) && MARK(_pid))
#define REACHES(to) (LEADS && to != _pid && (HAS(OWN(_pid).voters, to) || ID_AT(_pid, to)) && !disk[to].is_fenced)
#define IS_HEARD(to) (REACHES(to) && disk[to].term <= disk[_pid].term && !IGNORES(to, _pid) && !MISTAKES(_pid, to))

#define MAY_GIVE_UP(to) (MARK(to) && MARK(to) != MARK(_pid) && !IS_BOUND(to) && !BUG_KEEP_FOUNDING)
inline give_up(to) {
    printf("n%d gives up founding %d\n", to + 1, MARK(to));
    CHECK(4, !OWN(to).binds || !entry[committed[MARK(to)]].binds, "a cluster erases another's data\n");
    forgetful = forgetful | (mounts && OWN(to).index > 1 && !BUG_MIND_NO_OPS) << MARK(to);
    disk[to].last = 0
}

inline take_entry(to) {
    e = 1;
    do :: e > entries || LOG_HAS(_pid, e) && !MATCHES(to, e) -> break :: else -> e++ od;
    if
    :: e <= entries && entry[e].index > entry[disk[to].commit].index ->
        disk[to].last = e; printf("n%d gets entry %d from n%d\n", to + 1, e, _pid + 1);
        if :: !MARK(to) && !BUG_FORGET_JOINING -> disk[to].right = JOINED :: else fi    /* the old snapshot */
    :: else
    fi;
    if
    :: MATCHES(to, disk[_pid].last) || OWN(_pid).index <= entry[disk[to].commit].index ->
        printf("n%d acknowledges the log of n%d\n", to + 1, _pid + 1);
        CHECK(8, is_term_shared || LOG_HAS(_pid, disk[to].commit),
              "a node follows a leader that lacks what the node has committed\n");
        if :: COUNTS(_pid, to) -> acknowledge(to) :: else fi
    :: else
    fi
}

inline send(to) {
    if
    :: d_step {
        IS_HEARD(to) ->
        follow(to, disk[_pid].term);
        if
        :: MAY_GIVE_UP(to) -> give_up(to)
        :: else
        fi;
        if
        :: !MATCHES(_pid, disk[to].commit) && !BUG_KEEP_QUIET ->
            printf("n%d stops, because n%d contradicts entry %d\n", to + 1, _pid + 1, disk[to].commit);
            CHECK(9, MAY_BE_LOST(disk[to].commit), "a node is stopped, though its cluster has lost nothing\n");
            disk[to].is_fenced = 1
        :: else -> take_entry(to)
        fi
    }
    :: d_step {
        IS_HEARD(to) && disk[to].term == disk[_pid].term && LOG_HAS(to, disk[_pid].commit) &&
        disk[to].commit < disk[_pid].commit ->
        disk[to].commit = disk[_pid].commit; printf("n%d hears that entry %d is committed\n", to + 1, disk[to].commit)
    }
    fi
}

inline hear(to) {
    if
    :: d_step {     /* at any term */
        MAY_GIVE_UP(to) && IS_BOUND(_pid) && (ID_AT(_pid, to) == disk[to].id || LEADS && !MISTAKES(_pid, to)) ->
        give_up(to); disk[to].right = JOINED;
        e = disk[to].term + (HAS(leaders, to) && disk[to].term < TERMS); follow(to, e)
    }
    :: d_step {
        REACHES(to) && MARK(to) != MARK(_pid) && MISTAKES(_pid, to) && (IS_ALONE(to) || BUG_STOP_ANY && IS_BOUND(to)) ->
        printf("n%d stops, because n%d has its name under another id\n", to + 1, _pid + 1);
        CHECK(9, OWN(to).voters == BIT(to), "a stray node stops a member of a healthy cluster\n");
        disk[to].is_fenced = 1; disk[to].has_met_owner = 1; follow(to, disk[to].term)
    }
    fi
}

/* One change at a time, and none before the leader has committed an entry. */
#define MAY_WRITE       (HAS(settled, _pid) && entries < ENTRIES)
#define MAY_CHANGE      (MAY_WRITE && OWN(_pid).ids == entry[disk[_pid].commit].ids && \
                         OWN(_pid).voters == entry[disk[_pid].commit].voters)
/* A voter without an id may have voted by name with another directory, but only in a cluster without a mark. */
#define KEEPS_VOTE(n)   (!ID_AT(_pid, n) && (!IS_UNMARKED(_pid) || disk[n].right == BY_NAME || BUG_ADOPT_VOTER))
inline change(n) {
    if
    :: d_step {     /* the leader records a missing id, or an operator adds or replaces the member */
        MAY_CHANGE && ID_AT(_pid, n) != disk[n].id && !IGNORES(n, _pid) ->
        counted = (KEEPS_VOTE(n) -> OWN(_pid).voters : OWN(_pid).voters & ~BIT(n));
        set = WITH_ID(n); append(counted, set, 1); set = 0
    }
    :: d_step {
        MAY_CHANGE && !HAS(OWN(_pid).voters, n) && COUNTS(_pid, n) && LOG_HAS(n, disk[_pid].commit) ->
        append(OWN(_pid).voters | BIT(n), OWN(_pid).ids, 1)
    }
    fi
}

#define ALL_IDS 21                      /* each name has the id 1 */
inline begin() {
    disk[0].term = START != LIST;
    if
    :: START == GROWN -> extend(1, 1, 1, 0); extend(1, 7, ALL_IDS, 1)
    :: START == RECOVERED -> extend(0, 1, 0, 0); extend(2, 7, ALL_IDS, 1)
    :: START == UPGRADED -> extend(1, 7, 0, 1)
    :: START == COPIED -> extend(1, 7, ALL_IDS, 1)
    :: else
    fi;
    if :: entries -> leaders = 1; settled = 1; acks[0] = 7; committed[MARK(0)] = entries; led[MARK(0)] = 2 :: else fi;
    for (k : 0 .. 2) {
        disk[k].id = 1; disk[k].term = disk[0].term; disk[k].last = entries; disk[k].commit = entries;
        disk[k].right = (START == UPGRADED -> BY_NAME : NEW);
        if
        :: START == COPIED -> away[k].id = 1; away[k].term = 1; away[k].last = 1; away[k].commit = 1
        :: else -> away[k].id = 2
        fi
    }; skip
}

#define HAS_BEGUN (disk[0].term || mounts)
/* A volume that cannot return is forgotten, which saves states. */
#define swap(field) k = disk[_pid].field; disk[_pid].field = away[_pid].field; away[_pid].field = k; \
    if :: mounts == MOUNTS -> away[0].field = 0; away[1].field = 0; away[2].field = 0 :: else fi

active [3] proctype node() provided (_pid == 0 || disk[0].id) {
    byte set, term;
end:
    do
    :: d_step { !disk[0].id -> begin() }
    :: atomic {     /* the nodes of a list are alike, so n2 may as well elect n1 first */
        disk[_pid].id && disk[_pid].term < TERMS && VOTES_FOR(_pid, _pid) && (_pid == 0 || HAS_BEGUN) ->
        if :: HAS_BEGUN -> set = 7 - BIT((_pid + 1) % 3) :: set = 7 - BIT((_pid + 2) % 3) fi;
        term = disk[_pid].term + 1;
        do :: term < TERMS -> term++ :: break od;
        d_step { campaign(set, term); set = 0; term = 0 }
    }
    :: atomic {
        HAS(leaders, _pid) && !MARK(_pid) && entries < ENTRIES -> recall(0); recall(1); recall(2);
        d_step { found(); set = 0 }
    }
    :: d_step { MAY_WRITE -> append(OWN(_pid).voters, OWN(_pid).ids, 1) }
    :: send(0) :: send(1) :: send(2)
    :: hear(0) :: hear(1) :: hear(2)
    :: change(0) :: change(1) :: change(2)
    :: d_step {
        mounts < MOUNTS && HAS_BEGUN -> mounts++;
        swap(id); swap(right); swap(term); swap(last); swap(commit); swap(is_fenced); swap(has_met_owner);
        follow(_pid, disk[_pid].term);
        printf("n%d starts with storage id %d and a log up to entry %d\n", _pid + 1, disk[_pid].id, disk[_pid].last)
    }
    :: d_step { BUG_FORGET_FENCE && disk[_pid].is_fenced -> disk[_pid].is_fenced = 0; printf("n%d starts anew\n", _pid + 1) }
    od
}
