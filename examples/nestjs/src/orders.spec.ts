import { Test, type TestingModule } from "@nestjs/testing";
import { TestOutbox } from "commitsend/testing";
import { database } from "commitsend/typeorm";
import { DataSource } from "typeorm";
import { AppModule } from "./app.module";
import { BillingService } from "./billing.service";
import { Invoice } from "./entities";
import { NewOrder, OrdersController } from "./orders.controller";

let app: TestingModule;

// Without `init()`, the consumers do not start.
beforeAll(async () => (app = await Test.createTestingModule({ imports: [AppModule] }).compile()));
afterAll(() => app.close());

it("bills an order once", () =>
  TestOutbox.withRollback(database(app.get(DataSource)), async (outbox, manager) => {
    outbox.subscribe(app.get(BillingService).handler, "orders");
    const order = Object.assign(new NewOrder(), { customer: "ann", amount_cents: 1200 });
    const { id } = await app.get(OrdersController).place(order);
    await outbox.drain({ twice: true });
    expect(await manager.findBy(Invoice, { orderId: id })).toMatchObject([{ amountCents: 1200 }]);
  }));
