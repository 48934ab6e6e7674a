"""The commands that the test process can send to a node."""

CUT, HEAL = b"-", b"+"
