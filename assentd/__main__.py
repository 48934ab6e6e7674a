"""`python -m assentd` is the command `assent`."""

from assentd import main

if __name__ == "__main__":
    main()
