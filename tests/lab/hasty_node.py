"""`python -m tests.lab.hasty_node node …`: the command line, with alarms that begin and end after seconds."""

from kvstore.cli import main
from kvstore.gateway.alarms import alarm_list

LASTS_SECONDS = 2.0

for name, seconds in alarm_list.ALARMS.items():
    alarm_list.ALARMS[name] = min(seconds, LASTS_SECONDS)
alarm_list.GONE_SECONDS = 1.0  # type: ignore[misc]

if __name__ == "__main__":
    main()
