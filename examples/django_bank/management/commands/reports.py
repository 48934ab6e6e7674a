"""Writes regular reports. Run it on several machines, and one of them gets each run."""

import signal
import sys
from argparse import ArgumentParser

from django.core.management.base import BaseCommand
from django.db import connections
from django.db.models import Sum

from assentd import Client, Run, Schedule
from examples.django_bank.cluster import client
from examples.django_bank.models import Account, Report


def report(run: Run[Client]) -> None:
    try:
        Report.objects.create(due=run.due, **Account.objects.aggregate(total=Sum("balance", default=0)))
    finally:
        connections.close_all()


class Command(BaseCommand):
    def handle(self, *arguments: str, **options: object) -> None:
        signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # so that a run may finish
        schedule = Schedule(client, "/bank/jobs/report", str(options["every"]))
        schedule.start(report)
        schedule.wait()

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--every", default="1m")
