"""Who may do what: keys, rights and the audit log. Begin with `allowed_public_keys.py`."""
