"""Commands for the keys of a store, and for what programs build on them: leases, locks and watches."""
