-- Caller: maintain. Locks: rows of keys that no transaction holds. Index: strict_key_pkey.
select {schema}.maintain_keys()
