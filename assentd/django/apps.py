"""The app's configuration. Without it, the app's label would be `django`."""

from django.apps import AppConfig


class AssentConfig(AppConfig):
    name = "assentd.django"
    label = "assentd"
