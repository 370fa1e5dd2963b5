-- The witness' own books, in the schema of the business: what they hold was committed, in the very
-- transaction of the messages, so that no crash and no lost answer can leave the two apart.
create schema shop;

-- A call that enqueued: its transaction, and which others it could see before it began. The row is
-- written by a statement of its own before the messages are, and behind the lock of a hot key. The id is
-- random: after a restore it must not come again, for the ids of messages follow from it.
create table shop.call (
    id   bigint      primary key default hashtextextended(gen_random_uuid()::text, 0),
    xid  xid8        not null default pg_current_xact_id(),
    seen pg_snapshot not null default pg_current_snapshot()
);

-- Every message that was enqueued. place counts within a transaction, in the order of enqueuing.
create table shop.ledger (
    id    uuid    not null,
    call  bigint  not null,
    place integer not null,
    key   text    collate "C",
    size  integer not null
);

-- What writers of a hot key lock before they enqueue.
create table shop.hot (key text primary key, n bigint not null default 0);

-- The destination that this connection reads or judges. `judge::select_destination` sets it.
create function shop.destination() returns integer language sql stable
return coalesce(current_setting('shop.destination', true), '0')::integer;

-- What each destination's broker log holds. sound: the body is what was enqueued under this id.
create table shop.record (
    destination integer not null default shop.destination(),
    part        integer not null,
    "offset"    bigint  not null,
    id          uuid,
    key         text    collate "C",
    size        integer not null,
    sound       boolean not null
);
create view shop.delivered as
    select part, "offset", id, key, size, sound from shop.record
     where destination = shop.destination();

-- What the consumers did: an application is a row, in its transaction. Nothing is unique, so that what is
-- done twice stands here twice. Only the id has to be told; a consumer may know more.
create table public.applied_message (
    n          bigint generated always as identity primary key,
    message_id text,
    topic      text,
    partition  integer,
    log_offset bigint,
    key        text,
    bytes      integer,
    head       text,
    pid        integer,
    applied_at timestamptz default clock_timestamp()
);
create view shop.applied as select n, message_id::uuid from public.applied_message;

-- The messages of one call. Id, key and body follow from the arguments, so that the ledger and the
-- outbox are given the same ones by two statements.
--   keys 0: without a key; 1: all of the key `name`; more: of so many keys in turn.
create function shop.messages(call bigint, first integer, count integer,
                              name text, keys integer, size_max integer)
returns table (id uuid, place integer, key text, body text)
language sql immutable
as $$
    select m.id, m.place,
           case keys when 0 then null when 1 then name else name || '-' || m.place % keys end,
           left(repeat(m.id::text, m.size / 36 + 1), m.size)
      from (select h.hash::uuid as id, h.place,
                   ('x' || left(h.hash, 7))::bit(28)::integer % (size_max + 1) as size
              from (select md5(call || ':' || place) as hash, place
                      from generate_series(first, first + count - 1) place offset 0) h offset 0) m
$$;

do $$
declare
    login text;
begin
    foreach login in array array['shop', 'courier'] loop
        if not exists (select from pg_roles where rolname = login) then
            execute format('create role %I login', login);
        end if;
    end loop;
end
$$;
grant outbox_writer to shop;
grant outbox_relay, outbox_operator to courier;
grant usage on schema shop to shop;
grant select, insert, update on shop.call, shop.ledger, shop.hot to shop;
