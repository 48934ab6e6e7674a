"""An archive has base backups, and every log entry between them. Begin with `catalog.py`.

`archiver.py` and `keeper.py` write an archive, and `replay.py` reads it. `lineage.py` and `succession.py` let
it go on after a restore. May know backup files, the state machine and the blocking client; nothing of
nodes or of the command line.
"""
