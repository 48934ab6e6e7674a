/* Founding, and restoring from an archive, while volumes vanish and return, also under a running node.
 *
 * It follows kvstore/seeds/founding.py. n1 to n3 are the founders, and n1 proposes. n4 is admitted later, and may
 * take a vote. Each node has two directories: its volume, and the mount point below it. Raft is left to
 * membership.pml: a cluster serves while a majority of its voters run on its data. Nobody hears n4 in time.
 *
 * Bounds, which __main__.py sets: PLANS, and MOUNTS, the number of times that a founder's volume vanishes or returns.
 * A name that begins with BUG_ plants a fault, and is 0 unless it is set.
 */

typedef Directory { unsigned promise : 2; unsigned cluster : 2 }    /* a plan and its cluster have one number */
typedef Hello { bit place; unsigned promise : 2; unsigned cluster : 2 }
typedef Plan {
    unsigned places : 4;                /* which directory of each node: its storage id */
    unsigned voters : 4;                /* 0 until the cluster is made */
    unsigned parent : 2;                /* the cluster whose archive it has restored */
    unsigned revision : 3;
    bit has_served; bit has_lost_majority; bit has_ended            /* for the invariants */
}
Directory directory[8];
Hello said[4];                          /* the last one, however old */
Plan plan[PLANS + 1];
byte plans, mounts, clock;
byte mounted, opened, waiting;          /* a bit for each node: the directory at its path, and the one it has read */
byte owner, replaced, archived;         /* the archive: its cluster, the earlier ones, and its last revision */
hidden byte c, k;

#define BIT(n)          (1 << (n))
#define HAS(set, n)     (((set) >> (n)) & 1)
#define SIZE(set)       (HAS(set, 0) + HAS(set, 1) + HAS(set, 2) + HAS(set, 3))
#define FOUNDERS        (BUG_SOLE_FOUNDER -> 1 : 7)
#define ALL(is)         (is(0) && (BUG_SOLE_FOUNDER || is(1) && is(2)))
#define OWN(n)          directory[2 * (n) + HAS(opened, n)]
#define AT_PATH(n)      directory[2 * (n) + HAS(mounted, n)]
#define IS_THERE(n)     (HAS(opened, n) == HAS(mounted, n))
#define RUNS(n, it)     (OWN(n).cluster == it && !HAS(waiting, n))
#define RUNNING(it)     (RUNS(0, it) | RUNS(1, it) << 1 | RUNS(2, it) << 2 | RUNS(3, it) << 3)
#define MOST(it, set)   (2 * SIZE((set) & plan[it].voters) > SIZE(plan[it].voters))
#define SERVES(it)      MOST(it, RUNNING(it))

/* Releases 0.3 and 0.4 looked at the directory only when they started. */
#define MAY_WRITE       (!OWN(_pid).cluster && (IS_THERE(_pid) || BUG_LOOK_ONCE))
#define PLACE(n)        (n == _pid -> HAS(opened, n) : said[n].place)
#define PLACES          ((PLACE(0) | PLACE(1) << 1 | PLACE(2) << 2) & FOUNDERS)
#define IS_EMPTY(n)     (n == _pid || !said[n].cluster)
#define AGREES(n)       (n == _pid || said[n].promise == OWN(_pid).promise)
#define MAY_FOUND       (MAY_WRITE && HAS(FOUNDERS, _pid) && ALL(IS_EMPTY))
#define IS_CURRENT(it)  (it && (plan[it].places & FOUNDERS) == PLACES)
#define GONE            ((plan[OWN(_pid).promise].places ^ PLACES) & FOUNDERS)
#define MAY_GIVE_UP     (!OWN(_pid).promise || !HAS(GONE, 0) || 2 * SIZE(GONE) <= SIZE(FOUNDERS))

#define CHECK(number, holds, what) \
    if :: HAS(SKIP, number) || (holds) :: else -> printf("BROKEN %d: ", number); printf(what); assert(false) fi

inline judge() {
    for (c : 1 .. PLANS) {
        if :: plan[c].voters && MOST(c, plan[c].places ^ mounted) -> plan[c].has_lost_majority = 1 :: else fi;
        /* A node that started before the archive had a successor cannot know of it, and may serve on. */
        if :: HAS(replaced, c) && !RUNNING(c) -> plan[c].has_ended = 1 :: else fi;
        if
        :: SERVES(c) ->
            if :: !plan[c].has_served -> printf("cluster %d serves\n", c) :: else fi;
            plan[c].has_served = 1;
            CHECK(5, !plan[c].has_ended, "a replaced cluster serves again, with its lower revisions\n");
            for (k : 1 .. PLANS) {
                CHECK(3, k == c || !plan[k].has_served || plan[k].has_lost_majority || plan[c].has_lost_majority,
                      "a second cluster serves, though no majority has lost its disks\n")
            }
        :: else
        fi
    };
    skip                                /* spin lets no d_step end with a loop */
}

/* kvstore/node/seeded/successor_watch.py. The archive always answers here. */
inline read_line() {
    waiting = waiting & ~BIT(_pid) | (HAS(replaced, OWN(_pid).cluster) && !BUG_IGNORE_LINE) << _pid
}

inline make_directory(it) {
    printf("n%d makes a directory of cluster %d\n", _pid + 1, it);
    CHECK(4, !AT_PATH(_pid).cluster, "a node moves data that no configuration has replaced\n");
    OWN(_pid).cluster = it; OWN(_pid).promise = 0;
    read_line();
    judge()
}

/* A founder takes the place that it has promised. Another node is admitted by a cluster that serves. */
inline meet(n) {
    if
    :: d_step {
        MAY_WRITE && said[n].cluster && HAS(plan[said[n].cluster].voters & FOUNDERS, _pid) &&
        HAS(plan[said[n].cluster].places, _pid) == HAS(opened, _pid) &&
        (OWN(_pid).promise == said[n].cluster || BUG_FORGET_PROMISE) -> make_directory(said[n].cluster)
    }
    :: d_step {
        MAY_WRITE && !HAS(FOUNDERS, _pid) && OWN(n).cluster && SERVES(OWN(n).cluster) ->
        c = OWN(n).cluster;
        plan[c].places = plan[c].places & ~BIT(_pid) | opened & BIT(_pid);
        k = plan[c].voters & ~RUNNING(c);       /* the autopilot takes the vote of a silent voter first */
        plan[c].voters = plan[c].voters & ~(_pid == 3 -> (k -> k : 1) : 0) | BIT(_pid);
        printf("n%d is admitted, and gets a vote\n", _pid + 1);
        make_directory(OWN(n).cluster)
    }
    fi
}

active [4] proctype node() {
end:
    do
    :: d_step {
        _pid < 3 -> said[_pid].place = HAS(opened, _pid);
        said[_pid].promise = OWN(_pid).promise; said[_pid].cluster = OWN(_pid).cluster
    }
    :: d_step {
        _pid == 0 && MAY_FOUND && !IS_CURRENT(OWN(0).promise) && MAY_GIVE_UP && plans < PLANS ->
        plans++; plan[plans].places = PLACES; OWN(0).promise = plans;
        printf("n1 proposes cluster %d\n", plans)
    }
    :: d_step {
        _pid > 0 && MAY_FOUND && IS_CURRENT(said[0].promise) && said[0].promise > OWN(_pid).promise && MAY_GIVE_UP ->
        OWN(_pid).promise = said[0].promise;
        printf("n%d promises cluster %d\n", _pid + 1, said[0].promise)
    }
    :: d_step {     /* a restore takes its revision from the clock */
        _pid == 0 && MAY_FOUND && IS_CURRENT(OWN(0).promise) && ALL(AGREES) ->
        c = OWN(0).promise; clock++;
        plan[c].voters = FOUNDERS; plan[c].parent = owner; plan[c].revision = clock;
        printf("n1 founds cluster %d at revision %d\n", c, clock);
        make_directory(OWN(0).promise)
    }
    :: meet(0) :: meet(1) :: meet(2)
    :: d_step {
        _pid < 3 && mounts < MOUNTS -> mounts++; mounted = mounted ^ BIT(_pid);
        if :: HAS(mounted, _pid) -> printf("the volume of n%d vanishes\n", _pid + 1)
           :: else -> printf("the volume of n%d returns\n", _pid + 1)
        fi;
        judge()
    }
    :: d_step {     /* at each start, a node reads the archive's line */
        !IS_THERE(_pid) || HAS(replaced, OWN(_pid).cluster) && !HAS(waiting, _pid) ->
        opened = opened & ~BIT(_pid) | mounted & BIT(_pid);
        read_line();
        printf("n%d starts anew\n", _pid + 1);
        judge()
    }
    :: d_step {     /* the archiver follows only a cluster that was restored from the archive's last one */
        OWN(_pid).cluster && OWN(_pid).cluster != owner && SERVES(OWN(_pid).cluster) &&
        (plan[OWN(_pid).cluster].parent == owner || BUG_ARCHIVE_ANY) ->
        replaced = (replaced | BIT(owner)) & ~1; owner = OWN(_pid).cluster;
        printf("the archive goes on with cluster %d at revision %d\n", owner, plan[owner].revision);
        CHECK(5, plan[owner].revision >= archived, "the revisions of the archive fall\n");
        archived = plan[owner].revision;
        judge()
    }
    od
}
