"""The incidents of a consumer that an `inbox:` destination feeds."""
