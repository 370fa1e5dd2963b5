import { migrate } from "commitsend/typeorm";
import type { MigrationInterface, QueryRunner } from "typeorm";

export class Outbox1700000000001 implements MigrationInterface {
  async up(runner: QueryRunner): Promise<void> {
    await migrate(runner, { version: 30 });
  }

  async down(): Promise<void> {} // The outbox may hold unsent messages.
}
