-- name: CreateOrder :one
insert into orders (customer, amount_cents) values ($1, $2) returning id;

-- name: CreateInvoice :exec
insert into invoices (order_id, amount_cents) values ($1, $2);

-- name: InvoicedAmounts :many
select amount_cents from invoices where order_id = $1;
