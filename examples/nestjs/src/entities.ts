import { Column, Entity, PrimaryGeneratedColumn } from "typeorm";

@Entity("orders")
export class Order {
  @PrimaryGeneratedColumn() id!: number;
  @Column("text") customer!: string;
  @Column({ name: "amount_cents" }) amountCents!: number;
}

@Entity("invoices")
export class Invoice {
  @PrimaryGeneratedColumn() id!: number;
  @Column({ name: "order_id" }) orderId!: number;
  @Column({ name: "amount_cents" }) amountCents!: number;
}
