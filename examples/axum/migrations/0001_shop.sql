create table orders (
    id bigint generated always as identity primary key,
    customer text not null,
    amount_cents bigint not null
);

create table invoices (
    id bigint generated always as identity primary key,
    order_id bigint not null references orders,
    amount_cents bigint not null
);
