"""Django's own settings. The database is PostgreSQL if PGDATABASE is set, and otherwise a file."""

import os

SECRET_KEY = "only for this example"
ALLOWED_HOSTS = ["localhost", "127.0.0.1"]
INSTALLED_APPS = ["examples.django_bank", "assentd.django"]
TASKS = {"default": {"BACKEND": "assentd.django.Backend"}}
ROOT_URLCONF = "examples.django_bank.views"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"

if name := os.environ.get("PGDATABASE"):
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": name, "OPTIONS": {"pool": True}}
else:
    options = {"transaction_mode": "IMMEDIATE"}
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "bank.sqlite3", "OPTIONS": options}
DATABASES = {"default": database | {"ATOMIC_REQUESTS": True}}
