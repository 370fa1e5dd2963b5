import { DataSource, type DataSourceOptions } from "typeorm";
import { Invoice, Order } from "./entities";
import { Shop1700000000000 } from "./migrations/1700000000000-shop";
import { Outbox1700000000001 } from "./migrations/1700000000001-outbox";

export const options: DataSourceOptions = {
  type: "postgres",
  url: process.env.DATABASE_URL,
  poolSize: 20, // Each consumer uses up to 5 connections.
  entities: [Order, Invoice],
  migrations: [Shop1700000000000, Outbox1700000000001],
};

/** For TypeORM's command line. */
export default new DataSource(options);
