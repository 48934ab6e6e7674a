"""Scheduled jobs: `schedule.py` runs a function when it is due, and `jobs.py` shows and controls all jobs.

May know: what other recipes know, and also calendars, the machine's clocks and its name. `keys.py` says what
is stored.
"""
