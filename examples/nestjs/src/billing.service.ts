import { Injectable, type OnApplicationBootstrap, type OnModuleDestroy } from "@nestjs/common";
import { InjectRepository } from "@nestjs/typeorm";
import { consume, type Consumer, handlers } from "commitsend";
import { database } from "commitsend/typeorm";
import { DataSource, Repository } from "typeorm";
import { Invoice } from "./entities";
import { type OrderPlaced, source } from "./events";

@Injectable()
export class BillingService implements OnApplicationBootstrap, OnModuleDestroy {
  readonly handler = handlers().on<OrderPlaced>("order.placed", (order) => this.bill(order));

  constructor(
    private readonly dataSource: DataSource,
    @InjectRepository(Invoice) private readonly invoices: Repository<Invoice>,
  ) {}

  async bill(order: OrderPlaced): Promise<void> {
    await this.invoices.save({ orderId: order.id, amountCents: order.amount_cents });
  }

  private readonly stop = new AbortController();
  private consumer?: Consumer;

  onApplicationBootstrap(): void {
    const options = { name: "billing", handler: this.handler, source, signal: this.stop.signal };
    this.consumer = consume({ ...options, database: database(this.dataSource) });
  }

  async onModuleDestroy(): Promise<void> {
    this.stop.abort();
    await this.consumer;
  }
}
