"""A real node raises an alarm for a certificate that expires, until a usable one replaces it."""

import shutil
import ssl
import subprocess

import pytest

from kvstore.node.certificate_watch import DAY_SECONDS, expiry_causes
from kvstore.process.tls import Certificate
from kvstore.testing.ports import free_ports
from tests.harness.process_cluster import ProcessCluster
from tests.unit.kvstore.etcd.real_server import CERTIFICATES

WAIT_SECONDS = 60


@pytest.mark.parametrize(
    ("days", "text"),
    [
        (14.1, None),
        (13.9, "expires within 14 days"),
        (0.2, "expires within a day"),
        (-1, "has expired"),
    ],
)
def test_the_alarm_begins_two_weeks_before(days, text):
    wanted = [("certificate_expires", "n1", f"the certificate a of n1 {text}")] if text else []
    assert list(expiry_causes("n1", {"a": days * DAY_SECONDS})) == wanted


def test_the_dates_of_the_certificate_and_of_the_authority_of_clients_are_known():
    files = [CERTIFICATES / name for name in ("server.pem", "server.key", "authority.pem")]
    decode = ssl._ssl._test_decode_cert
    dates = {str(file): ssl.cert_time_to_seconds(decode(file)["notAfter"]) for file in files[::2]}
    assert Certificate(*files).expiries == dates


@pytest.mark.skipif(not shutil.which("openssl"), reason="needs openssl, for a certificate of five days")
def test_a_node_has_the_alarm_until_it_gets_a_certificate_that_it_can_use(tmp_path):
    pem, key = tmp_path / "pem", tmp_path / "key"
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 5 -subj /CN=a"
    subprocess.run([*new.split(), "-out", pem, "-keyout", key], check=True, capture_output=True)
    flags = f"--etcd=127.0.0.1:{free_ports(1)[0]}", f"--etcd-tls-cert={pem}", f"--etcd-tls-key={key}"
    with ProcessCluster(tmp_path / "nodes", 1, arguments=flags) as cluster:

        def texts():
            return [text for _, _, text, _ in cluster.status("n1")["alarms"]]

        cluster.wait_for("the alarm", texts, WAIT_SECONDS)
        assert texts() == [f"the certificate {pem} of n1 expires within 5 days"]
        cluster.wait_for("the proxy", lambda: " etcd " in cluster.log("n1").read_text(), WAIT_SECONDS)
        shutil.copy(CERTIFICATES / "server.pem", pem)
        cluster.wait_for(
            "the refusal", lambda: "certificate_refused" in cluster.log("n1").read_text(), WAIT_SECONDS
        )
        assert texts()
        shutil.copy(CERTIFICATES / "server.key", key)
        cluster.wait_for("the end of the alarm", lambda: not texts(), WAIT_SECONDS)


def test_an_expired_certificate_counts_as_expired():
    file = CERTIFICATES / "expired.pem"
    assert Certificate(file, CERTIFICATES / "expired.key").expiries == {str(file): 0}
