"""The web UI: `page/` runs in the browser, and these modules answer it.

Begin with `access.py`, through which every request about the store goes.
"""
