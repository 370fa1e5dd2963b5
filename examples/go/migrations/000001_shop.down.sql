drop table invoices, orders;
