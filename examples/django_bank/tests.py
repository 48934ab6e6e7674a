"""Run them with `python -m examples.django_bank.manage test examples.django_bank.tests`."""

from django.test import TransactionTestCase

from examples.django_bank.cluster import Config, config
from examples.django_bank.models import Account, Deposit
from examples.django_bank.tasks import statement


class Deposits(TransactionTestCase):
    def test_deposits_add_up(self) -> None:
        self.client.post("/accounts/7/deposit/20")
        self.assertEqual(self.client.post("/accounts/7/deposit/5").json(), {"balance": 25})

    def test_an_earlier_holder_books_nothing(self) -> None:
        Account.objects.create(pk=7, token=2**62)
        self.assertEqual(self.client.post("/accounts/7/deposit/20").status_code, 503)
        self.assertFalse(Deposit.objects.exists())

    def test_a_deposit_above_the_limit_is_refused(self) -> None:
        with config.override(Config(largest_deposit=10)):
            self.assertEqual(self.client.post("/accounts/7/deposit/20").status_code, 422)


class Statements(TransactionTestCase):
    def test_an_order_waits_for_a_worker(self) -> None:
        result_id = self.client.post("/accounts/7/statements").json()["id"]
        self.assertEqual(self.client.get(f"/statements/{result_id}").json(), {"status": "READY"})
        self.assertEqual(self.client.get("/statements/unknown").status_code, 404)

    def test_a_statement_counts_the_deposits(self) -> None:
        self.client.post("/accounts/7/deposit/20")
        self.assertEqual(statement.call(7), {"balance": 20, "deposits": 1})
