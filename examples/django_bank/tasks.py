"""Work that no request waits for. `python -m examples.django_bank.manage assent_worker` does it."""

from django.db.models import Count
from django.tasks import task

from examples.django_bank.models import Account


@task
def statement(number: int) -> dict[str, int]:
    """Only reads, so a second run does no harm. It fails for an account that does not exist."""
    account = Account.objects.annotate(deposits=Count("deposit")).get(pk=number)
    return {"balance": account.balance, "deposits": account.deposits}
