"""Both backends. The environment names their servers."""

SECRET_KEY = "only for this benchmark"
INSTALLED_APPS = ["assentd.django", "django_tasks_db"]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "CONN_MAX_AGE": None}}
TASKS = {
    "default": {"BACKEND": "assentd.django.Backend"},
    "database": {"BACKEND": "django_tasks_db.DatabaseBackend"},
}
