"""What the process of the tests can order a node to do."""

CUT, HEAL = b"-", b"+"
