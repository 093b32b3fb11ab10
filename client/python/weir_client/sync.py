"""The client for threads, gevent and eventlet. Other threads and greenlets run while it waits."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from datetime import timedelta
from decimal import Decimal
from typing import TYPE_CHECKING, Any, overload

from ._adjustments import Adjusted, Adjustment, adjustment_of, id_conflicts
from ._answers import Cancellation, Deferral, Receipt, Settlement
from ._base import OK, BaseClient, BaseGrant
from ._call import Call, CallFields, call_of
from ._keys import Expiry, Key, KeyInfo, key_of, revocation_of
from ._money import Amount
from ._names import Name, name_of
from ._native import Ticket
from ._outcome import Outcome
from ._quota import Quota, TenantChanges, Terms, query_of, update_of
from ._response import Verdict
from ._tenants import Members, TenantPage
from ._trace import AskSpan, current_span, traceparent
from ._use import Use
from ._wait import THREADS, finish, in_thread

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack

__all__ = ["Client", "Grant", "Turn"]


class Client(BaseClient):
    """A client of one cluster. One serves all threads, greenlets and forked children of a program.

    It needs no closing. As a context manager it calls `flush` at the end.
    """

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.flush()

    @overload
    def admit(self, call: Call, /) -> AbstractContextManager[Grant, None]: ...
    @overload
    def admit(self, target: str, /, **fields: Unpack[CallFields]) -> AbstractContextManager[Grant, None]: ...
    def admit(self, call: Call | str, /, **fields: Any) -> AbstractContextManager[Grant, Any]:
        """A block that is entered when the call may start, and releases the grant at its end.

        Takes a `Call` or its arguments. An interruption, as by Ctrl-C, gives up the place in the queue.

        Raises:
            WeirError: The call is malformed or rejected, its deadline passed, or the mode refuses it in an outage.
        """
        return _PrepaidBlock(self, call, fields) if self._prepaid else self._admit(call_of(call, fields))

    @contextmanager
    def _admit(self, call: Call) -> Iterator[Grant]:
        with finish(self._grant(THREADS, Grant, call)) as grant:
            yield grant

    def try_admit(
        self, call: Call, ticket: Ticket | str | None = None, *, wait: float | timedelta = 0
    ) -> Grant | Deferral:
        """Asks whether the call may start now, for workers that sleep on their engine's timer. Raises as `admit`.

        Args:
            call: With the same id, it returns to its place in the queue.
            ticket: That of the call's last deferral, if there was one.
            wait: Deferrals that end within this many seconds from now are waited for instead of returned.
        """
        return finish(self._try_admit(THREADS, Grant, call, ticket, wait))

    def turn(self, call: Call, ticket: Ticket | str | None = None) -> Turn:
        """Like `try_admit`, for workers that can be notified when the call's turn is near. That saves asks."""
        return Turn(self, call, ticket)

    def cancel(self, call: Call, ticket: Ticket | str) -> Cancellation:
        """Gives up the place of a deferred call. Raises `Unavailable` after ten seconds without an answer."""
        return in_thread(self._rust.cancel(call, ticket))

    def release(
        self,
        target: str,
        grant: str,
        outcome: Outcome = OK,
        actual: Use | None = None,
        *,
        service_tier: str | None = None,
    ) -> Settlement:
        """Ends a grant from `Grant.detach`, or corrects the estimate of a call that has started a batch.

        `actual` is read as by `Grant.settle`. `service_tier` is the one that has served the call, such as `"batch"`.
        Raises `Unavailable` after ten seconds without an answer.
        """
        return finish(self._release(THREADS, target, grant, outcome, actual, service_tier))

    def resume(self, target: str, grant: str) -> Grant:
        """Takes up a grant from `Grant.detach` while its call runs, and sends the heartbeats that keep its slots.

        It is released like any other, but is no permission to send: it is never current, and `charged` is empty.
        """
        return Grant(self, target, self._rust.resume(target, grant), None)

    def quota(
        self, target: str, tenant: Name, *, priority: str | None = None, labels: Mapping[str, str] | None = None
    ) -> Quota:
        """Tells a tenant each of its limits, with what is used, what remains and when it resets. Charges nothing.

        Args:
            target: The name of a target.
            tenant: As in a `Call`.
            priority: Leaves out the limits that count only other priorities.
            labels: Select the accounts of limits for each value of a label, and leave out the limits of other values.

        Raises:
            WeirError: A name is wrong or unknown, or there was no answer in ten seconds.
        """
        return in_thread(self._rust.quota(query_of(target, tenant, priority, labels)))

    def update_tenant(self, target: str, tenant: Name, **changes: Unpack[TenantChanges]) -> Terms:
        """Sets a tenant's tier or its own caps, or resets its use. All of it happens or nothing.

        Args:
            target: The name of a target.
            tenant: As in a `Call`. It need not have called before.
            changes: `tier` is a tier of the policy, or `None` for the one that the policy gives it. `caps` has, by the
                name of a limit, units as an integer, dollars as a `Decimal` or as `"$49.99"`, or `None` to remove its
                own cap. `member_caps` has the same for single members, by limit and then by value. `billing_day` is 1
                to 31, or `None`. `reset` lists the limits whose use is forgotten, or is `True` for all but slots and
                credit. `labels` select the accounts to reset, or `all_values` all. Whatever is not mentioned stays.

        Raises:
            WeirError: The policy has no such tier or limit, dollars are given for a limit of something else, the caller
                lacks permission, or there was no answer in ten seconds.
        """
        return in_thread(self._rust.update_tenant(update_of(target, tenant, changes)))

    def adjust(
        self,
        target: str,
        tenant: Name,
        *,
        id: Name,
        add: Mapping[str, Amount] | None = None,
        charge: Amount | None = None,
        refund: Amount | None = None,
        labels: Mapping[str, str] | None = None,
    ) -> Adjusted:
        """Tops a tenant up, and charges or refunds it. All of it happens or nothing, and once for its `id`.

        So it is safe to repeat for 35 days, also after an error. Amounts are dollars as a `Decimal` or as a text such
        as `"$20"`, or units as an integer, which in a budget are millionths of a dollar.

        Args:
            target: The name of a target.
            tenant: As in a `Call`. It need not have called before.
            id: The idempotency key, such as the id of a payment. It is unique for the tenant.
            add: By the name of a fixed window, what its cap rises by until it ends. `"-$20"` lowers it.
            charge: Booked in the ledger, and in every fixed budget that counts a call with these labels.
            refund: The reverse of `charge`, and not together with it.
            labels: Select the accounts of members, and the row of the ledger.

        Raises:
            IdConflict: An earlier adjustment with this id had other contents.
            WeirError: The policy has no such limit, dollars are given for a limit of something else, the caller lacks
                permission, or there was no answer in ten seconds.
        """
        adjustment = adjustment_of(target, tenant, id, add, {"charge": charge, "refund": refund}, labels)
        with id_conflicts():
            return in_thread(self._rust.adjust(adjustment))

    def adjustments(self, target: str, tenant: Name) -> list[Adjustment]:
        """Reads all of a tenant's adjustments of the last 35 days, newest first."""
        return in_thread(self._rust.adjustments(target, name_of(tenant, "tenant")))

    def tenants(
        self,
        target: str,
        *,
        prefix: str = "",
        refused: bool = False,
        page_size: int | None = None,
        page_token: str | None = None,
    ) -> TenantPage:
        """Reads one page of the tenants that have terms or accounts.

        Args:
            target: The name of a target.
            prefix: Only tenants whose names begin like this.
            refused: Only tenants with a `last_refusal`, whether or not they have terms or accounts.
            page_size: The most tenants in the page, up to 1000; by default 100.
            page_token: The `next_page_token` of the page before.
        """
        query = {"prefix": prefix, "refused": refused, "page_size": page_size, "page_token": page_token}
        return in_thread(self._rust.tenants({"target": target, **query}))

    def members(self, target: str, tenant: Name) -> Members:
        """Reads what all members of a tenant have left, and the caps that are set for single ones."""
        return in_thread(self._rust.members(target, name_of(tenant, "tenant")))

    def delete_tenant(self, target: str, tenant: Name, *, drop_credit: bool = False) -> bool:
        """Removes a tenant's terms and accounts, and tells whether it had any. Its rows in the ledger stay.

        The name can call again as a new tenant, so revoke its keys too. Raises `Invalid` if the tenant has credit or a
        debt, unless `drop_credit` allows that to be lost.
        """
        return in_thread(self._rust.delete_tenant(target, name_of(tenant, "tenant"), drop_credit))

    def reset_limit(self, target: str, limit: str) -> None:
        """Forgets the use of a limit that we enforce, for all tenants. Raises `Invalid` for slots and credit."""
        in_thread(self._rust.reset_limit(target, limit))

    def create_key(
        self,
        name: Name,
        *,
        tenant: Name | None = None,
        tenants: Iterable[Name] | None = None,
        models: Iterable[str] | None = None,
        priorities: Iterable[str] | None = None,
        targets: Iterable[str] | None = None,
        expires: Expiry | None = None,
    ) -> Key:
        """Makes a key for a gateway. It is drawn in this process, and only its hash is sent.

        If the name has a key already, what is left out stays as it is, and what is given must agree with it. A tenant
        that differs from the name must be given again. An entry of `tenants`, `models` or `targets` that ends in `*`
        stands for all names that begin like it.

        Args:
            name: Such as that of a customer or a program.
            tenant: The tenant of all its calls; by default its name.
            tenants: Instead, those that its calls may name in `x-weir-tenant`.
            models: The models that it may call; by default all.
            priorities: Those that its calls may name, the default first; by default those of this client.
            targets: The targets that it may use; by default those of this client.
            expires: A text such as `"30d"`, a `timedelta`, a `date`, or a `datetime` with a zone; by default never.

        Raises:
            Invalid: An argument is wrong, or disagrees with the other keys of the name.
            Denied: This client is no tenant admin, or the key would exceed its targets, tenants or priorities.
            Full: There is no room for another key.
        """
        lists = {"tenants": tenants, "models": models, "priorities": priorities, "targets": targets}
        return in_thread(self._rust.create_key(key_of(name, tenant, lists, expires)))

    def list_keys(self) -> list[KeyInfo]:
        """Reads all keys within this client's targets and tenants, ordered by name."""
        return in_thread(self._rust.keys())

    def revoke_key(self, id: str | None = None, *, name: Name | None = None) -> list[KeyInfo]:
        """Revokes the key with an `id`, or all keys of a `name`, and returns them. Raises `Invalid` if none exists."""
        return in_thread(self._rust.revoke_key(*revocation_of(id, name)))

    def priorities(self, target: str) -> list[str]:
        """Reads the names of a target's priorities, highest first. Raises `TargetUnknown` or `Unavailable`."""
        return in_thread(self._rust.priorities(target))

    def flush(self) -> None:
        """Waits up to two seconds for releases, cancels and reports to be delivered, as happens at exit."""
        in_thread(self._rust.flush())


class Grant(BaseGrant):
    """The right to send one call, now.

    As a context manager it is released at the end of the block unless it was before: as served, at its estimate, or
    by what the exception says (`outcome_of`). Until then a thread of the client sends the heartbeats of its slots.
    """

    def renew(self) -> None:
        """Returns when the call may be sent: at once if the grant is current, else with a new one in its place.

        Only for a call that was certainly not sent. It keeps its place in the queue and is charged once. Raises as
        `Client.admit`, and the grant has then ended.
        """
        self._guard = in_thread(self._guard.renew())

    def price(self) -> Decimal | None:
        """What the ledger has booked for the call, in dollars. Waits for the answer to its release.

        `None` if the policy has no prices, the call was ungated, prepaid or detached, or the cluster did not answer
        within `answer_within`. Raises `RuntimeError` before the grant has ended.
        """
        return finish(self._receipt(THREADS)).price

    def receipt(self) -> Receipt:
        """The call's price as `price` tells it, why that is an estimate, and the reported names that were ignored."""
        return finish(self._receipt(THREADS))

    def verdict(self) -> Verdict:
        """What the response of `report` means. Waits for the answer to the release, and also works in an outage.

        After any other release it is `failed`. Raises `RuntimeError` before the grant has ended.
        """
        return finish(self._verdict(THREADS))

    def extend(self) -> float | None:
        """Keeps the grant of a long call. Returns the seconds until it expires; `None` if ended or ungated."""
        return in_thread(self._guard.extend())


class _PrepaidBlock:
    """As `Client._admit`, without the generator and the `Call`, which cost more than all the rest of a prepaid call."""

    __slots__ = ("_call", "_client", "_fields", "_grant")

    def __init__(self, client: Client, call: Call | str, fields: dict[str, Any]) -> None:
        self._client, self._call, self._fields = client, call, fields

    def __enter__(self) -> Grant:
        client, call, fields = self._client, self._call, self._fields
        grant = client._start_prepaid(Grant, call, fields)
        self._grant = grant or finish(client._grant(THREADS, Grant, call_of(call, fields)))
        return self._grant.__enter__()

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        self._grant.__exit__(kind, error, traceback)


class Turn:
    """The asks of one call and the waits between them, one at a time. Dropping it keeps the place in the queue."""

    def __init__(self, client: Client, call: Call, ticket: Ticket | str | None) -> None:
        self._client = client
        self._call = call
        self._asked_at = time.monotonic()
        self._turn = client._rust.turn(call, ticket, traceparent(current_span()))

    def try_admit(self) -> Grant | Deferral:
        """Asks once. A deferral's `retry_in` is only a fallback for a lost wake, and longer than the wait."""
        with AskSpan(self._call, self._asked_at) as span:
            return Grant._or_deferral(self._client, self._call, in_thread(self._turn.try_admit()), span)

    def near(self) -> None:
        """Returns when it is time to ask again. It may be interrupted and called again: no wake is lost."""
        in_thread(self._turn.near())
