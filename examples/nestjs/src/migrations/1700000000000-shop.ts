import type { MigrationInterface, QueryRunner } from "typeorm";

export class Shop1700000000000 implements MigrationInterface {
  async up(runner: QueryRunner): Promise<void> {
    await runner.query(`
      create table orders (id serial primary key, customer text not null, amount_cents int not null);
      create table invoices (id serial primary key, order_id int not null, amount_cents int not null)`);
  }

  async down(runner: QueryRunner): Promise<void> {
    await runner.query("drop table invoices, orders");
  }
}
