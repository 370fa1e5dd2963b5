import {
  Injectable,
  Logger,
  type OnApplicationBootstrap,
  type OnModuleDestroy,
} from "@nestjs/common";
import { consume, type Consumer, handlers, type Message, signalOf } from "commitsend";
import { database } from "commitsend/typeorm";
import { DataSource } from "typeorm";
import { type OrderPlaced, source } from "./events";

@Injectable()
export class ReceiptsService implements OnApplicationBootstrap, OnModuleDestroy {
  private readonly logger = new Logger(ReceiptsService.name);
  readonly handler = handlers().on<OrderPlaced>("order.placed", (order, _, message) =>
    this.send(order, message),
  );

  constructor(private readonly dataSource: DataSource) {}

  async send(order: OrderPlaced, message: Message): Promise<void> {
    const url = process.env.RECEIPTS_URL;
    if (!url) return this.logger.log(`receipt for order ${order.id}`);
    const response = await fetch(url, {
      method: "POST",
      headers: { "Content-Type": "application/json", "Idempotency-Key": message.id },
      body: JSON.stringify(order),
      signal: signalOf(message),
    });
    await response.body?.cancel();
    if (!response.ok) throw new Error(`the receipts API returned ${response.status}`);
  }

  private readonly stop = new AbortController();
  private consumer?: Consumer;

  onApplicationBootstrap(): void {
    const options = { name: "receipts", handler: this.handler, source, signal: this.stop.signal };
    this.consumer = consume({
      ...options,
      transactional: false,
      database: database(this.dataSource),
    });
  }

  async onModuleDestroy(): Promise<void> {
    this.stop.abort();
    await this.consumer;
  }
}
