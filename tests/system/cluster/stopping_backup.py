"""The command line, which stops itself with SIGSTOP when it has written the first MiB of a backup."""

import os
import signal

from kvstore.backup.backup_file import BackupFile
from kvstore.cli import main

MEBIBYTE = 1 << 20
write = BackupFile.write


def write_and_stop(file, data):
    write(file, data)
    if file.size_bytes - len(data) <= MEBIBYTE < file.size_bytes:
        os.kill(os.getpid(), signal.SIGSTOP)


if __name__ == "__main__":
    BackupFile.write = write_and_stop
    main()
