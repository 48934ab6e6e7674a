"""A bank with Django, as one package that is both project and app. docs/django.md says how to run it."""

import os

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "examples.django_bank.settings")
