"""Run them with `python -m examples.django_bank.manage test examples.django_bank.tests`."""

from django.test import TransactionTestCase

from examples.django_bank.cluster import Config, config
from examples.django_bank.models import Account, Deposit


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
