"""Deposits, of which one at a time changes an account on all machines, and statements, which a task makes."""

from django.db import transaction
from django.http import Http404, HttpRequest, JsonResponse
from django.tasks.exceptions import TaskResultDoesNotExist, TaskResultMismatch
from django.urls import path
from django.views.decorators.http import require_POST

from assentd import AssentError
from examples.django_bank.cluster import client, config
from examples.django_bank.models import Account, Deposit
from examples.django_bank.tasks import statement


class Overtaken(Exception):
    """A later holder of the lock has stored its token."""


@require_POST
@transaction.non_atomic_requests
def deposit(request: HttpRequest, number: int, amount: int) -> JsonResponse:
    if amount > config.current.largest_deposit:
        return JsonResponse({"error": "the amount is too large"}, status=422)
    balance = None
    try:
        with client.lock(f"/bank/locks/{number}", ttl_seconds=5, wait_seconds=20) as held:
            balance = book(number, amount, held.token)
    except (AssentError, Overtaken) as error:
        if balance is None:  # otherwise the deposit is committed, and only the block's end has failed
            return JsonResponse({"error": str(error)}, status=503)
    return JsonResponse({"balance": balance})


def book(number: int, amount: int, token: int) -> int:
    Account.objects.get_or_create(pk=number)
    account = Account.objects.filter(pk=number)
    if not account.filter(token__lte=token).update(token=token):  # from now on, no earlier holder can write
        raise Overtaken("the lock was lost, and nothing was booked")
    with transaction.atomic(durable=True):
        balance: int = account.get().balance + amount
        Deposit.objects.create(account_id=number, amount=amount)
        if not account.filter(token=token).update(balance=balance):
            raise Overtaken("the lock was lost, and nothing was booked")  # rolls back
    return balance


@require_POST
@transaction.non_atomic_requests
def order_statement(request: HttpRequest, number: int) -> JsonResponse:
    try:
        return JsonResponse({"id": statement.enqueue(number).id}, status=202)
    except AssentError as error:
        return JsonResponse({"error": str(error)}, status=503)


@transaction.non_atomic_requests
def show_statement(request: HttpRequest, result_id: str) -> JsonResponse:
    try:
        result = statement.get_result(result_id)
    except TaskResultDoesNotExist, TaskResultMismatch:
        raise Http404 from None
    except AssentError as error:
        return JsonResponse({"error": str(error)}, status=503)
    found = result.return_value if result.status == "SUCCESSFUL" else {}
    return JsonResponse({"status": result.status, **found})


urlpatterns = [
    path("accounts/<int:number>/deposit/<int:amount>", deposit),
    path("accounts/<int:number>/statements", order_statement),
    path("statements/<result_id>", show_statement),
]
