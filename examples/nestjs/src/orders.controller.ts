import { Body, Controller, Post } from "@nestjs/common";
import { IsInt, Length, Max, Min } from "class-validator";
import { enqueue } from "commitsend/typeorm";
import { DataSource } from "typeorm";
import { Order } from "./entities";
import type { OrderPlaced } from "./events";

export class NewOrder {
  @Length(1, 100) customer!: string;
  @IsInt() @Min(1) @Max(1_000_000_000) amount_cents!: number;
}

@Controller("orders")
export class OrdersController {
  constructor(private readonly dataSource: DataSource) {}

  @Post()
  place(@Body() { customer, amount_cents }: NewOrder): Promise<OrderPlaced> {
    return this.dataSource.transaction(async (manager) => {
      const { id } = await manager.save(Order, { customer, amountCents: amount_cents });
      const event: OrderPlaced = { id, customer, amount_cents };
      await enqueue(manager, "orders", event, { type: "order.placed", key: id });
      return event;
    });
  }
}
