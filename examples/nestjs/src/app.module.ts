import { Module } from "@nestjs/common";
import { TypeOrmModule } from "@nestjs/typeorm";
import { joinTransactions } from "commitsend/typeorm";
import { DataSource } from "typeorm";
import { BillingService } from "./billing.service";
import { options } from "./data-source";
import { Invoice } from "./entities";
import { OrdersController } from "./orders.controller";
import { ReceiptsService } from "./receipts.service";

@Module({
  imports: [
    TypeOrmModule.forRootAsync({
      useFactory: () => options,
      dataSourceFactory: (given = options) => joinTransactions(new DataSource(given)).initialize(),
    }),
    TypeOrmModule.forFeature([Invoice]),
  ],
  controllers: [OrdersController],
  providers: [BillingService, ReceiptsService],
})
export class AppModule {}
