"""Commands for operators: the state of a cluster, members, users, credentials, backups and logs."""
