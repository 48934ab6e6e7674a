"""What the log says of frames that reach no peer."""

from types import SimpleNamespace

from actors.drop_counters import LOG_INTERVAL_SECONDS, OUTAGE_SECONDS, Counters


def test_each_outage_that_lasts_is_warned_of_once_and_a_restart_never(caplog):
    now = 0.0
    counters = Counters(SimpleNamespace(now=lambda: now))

    def warned_of(peers, seconds):
        nonlocal now
        caplog.clear()
        now += LOG_INTERVAL_SECONDS
        for _ in range(int(seconds)):
            now += 1
            for peer in peers:
                counters.report_unreachable(peer)
        return [each.getMessage().split()[1] for each in caplog.records if each.levelname == "WARNING"]

    assert warned_of(["n2"], OUTAGE_SECONDS) == []
    assert warned_of(["n2"], OUTAGE_SECONDS) == []
    assert counters["peer_unreachable"] == 2 * OUTAGE_SECONDS
    assert warned_of(["n2", "n3"], 10 * OUTAGE_SECONDS) == ["peer=n2", "peer=n3"]
    assert warned_of(["n2"], 2 * OUTAGE_SECONDS) == ["peer=n2"]
