"""The processes of one port count together."""

from kvstore.etcd.counters import WATCHES, CallCounters


def test_each_process_reads_the_sum_and_one_that_takes_over_counts_on():
    counters = CallCounters(2, ["/a", "/b"])
    for process in (0, 1, 1):
        counters.take_row(process)
        counters.row[WATCHES] += 1
        with counters.call("/b") as outcome:
            outcome.code = 14 * process
    assert (counters.started, counters.handled) == ({"/b": 3}, {("/b", 0): 1, ("/b", 14): 2})
    assert counters.total(WATCHES) == 2
