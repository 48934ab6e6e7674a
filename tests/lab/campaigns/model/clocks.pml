/* The raise of the revision, when one backup is restored again and again while a minority of the clocks is wrong.
 *
 * It follows kvstore/gateway/cluster/clocks.py. n1 leads, and hears the other clocks in any order, or never. Clocks agree if
 * they differ by one unit at most, and a restore comes three units after the one before.
 *
 * Bounds, which __main__.py sets: VOTERS and RESTORES. A name that begins with BUG_ plants a fault, and is 0 unless
 * it is set.
 */

#define MAJORITY (VOTERS / 2 + 1)
#define FAR 5                           /* the largest error of a clock */

#define CHECK(number, holds, what) \
    if :: HAS(SKIP, number) || (holds) :: else -> printf("BROKEN %d: ", number); printf(what); assert(false) fi
#define HAS(set, n) (((set) >> (n)) & 1)

byte readings[VOTERS], heard, wrong;    /* the readings are sorted */
byte now = 10, own, revision, restores;
hidden byte k;

#define SPREAD(from) (readings[from + MAJORITY - 1] - readings[from])

inline raise(to) {
    printf("n1 raises the revision to %d\n", to);
    CHECK(5, to > revision, "the revisions fall\n");
    revision = to; restores++; now = now + 3; heard = 0; wrong = 0; own = 0; closest = 0;
    for (k : 0 .. VOTERS - 1) { readings[k] = 0 }; skip
}

active proctype leader() {
    byte time, closest;                 /* where the majority begins whose readings are closest together */
end:
    do
    :: atomic {
        heard < VOTERS && restores < RESTORES ->
        if :: time = now :: wrong < VOTERS - MAJORITY -> wrong++; select(time : (now - FAR) .. (now + FAR)) fi;
        d_step {
            printf("the clock of n%d shows %d at the time %d\n", heard + 1, time, now);
            own = (heard -> own : time);
            k = heard;
            do :: k && readings[k - 1] > time -> readings[k] = readings[k - 1]; k-- :: else -> break od;
            readings[k] = time; heard++; time = 0; closest = 0;
            for (k : 1 .. heard - MAJORITY) { closest = (SPREAD(k) < SPREAD(closest) -> k : closest) };
            CHECK(6, heard - wrong < MAJORITY || SPREAD(closest) <= 1, "the raise waits, though a majority is right\n")
        }
    }
    :: d_step { heard >= MAJORITY && SPREAD(closest) <= 1 -> raise(readings[closest + MAJORITY / 2]) }
    :: d_step { heard == MAJORITY && BUG_OWN_CLOCK -> raise(own) }
    :: d_step { heard >= MAJORITY && BUG_LATEST_CLOCK -> raise(readings[heard - 1]) }
    od
}
