-- A relay sets this sequence to force a flush of the WAL. Its value means nothing.
create sequence if not exists {schema}.flush_request;
