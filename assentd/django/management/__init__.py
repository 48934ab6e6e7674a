"""Django looks for an app's commands below this package."""
