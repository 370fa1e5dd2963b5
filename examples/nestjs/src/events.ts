import { kafka } from "commitsend/kafka";

export const source = kafka(process.env.BROKER_URL ?? "inbox:", { topics: ["orders"] });

export interface OrderPlaced {
  id: number;
  customer: string;
  amount_cents: number;
}
