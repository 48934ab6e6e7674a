"""Admission control: which requests a node takes, and in which order. Begin with `scheduler.py`.

The log is first in, first out, so a write can be delayed or overtaken only before it is proposed. A request
meets these limits, in this order:

1. The transport bounds how much a turn reads from the socket. `frame_work.py` tells it which frames are dear.
2. `gate.py` sheds load: it refuses what does not fit among the pending requests.
3. `rate_limiter.py` holds a user to the rates that an operator has set. A read is then done with admission.
4. `alarms/space_alarm.py` refuses writes that would grow a full store.
5. `fair_queue.py` lets tenants take turns, while `congestion_window.py` says how much may be under way.

Lease renewals skip the last three (`lease_renewals.py`), up to a bound for each tenant, so that load costs
nobody a lock. `rate_refusals.py` is about another kind of limit, the recipe that programs use for themselves.
"""
