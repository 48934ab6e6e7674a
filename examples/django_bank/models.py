"""The tables of the bank."""

from django.db import models


class Account(models.Model):
    balance = models.BigIntegerField(default=0)
    token = models.BigIntegerField(default=0)  # of the latest holder of this account's lock


class Deposit(models.Model):
    account = models.ForeignKey(Account, models.PROTECT)
    amount = models.BigIntegerField()


class Report(models.Model):
    due = models.DateTimeField()
    total = models.BigIntegerField()
