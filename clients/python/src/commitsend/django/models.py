"""The app has no models. Django sends `pre_migrate` only for an app with this module."""
