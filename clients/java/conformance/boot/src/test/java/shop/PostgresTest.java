package shop;

import commitsend.spring.WithTestOutbox;
import org.springframework.boot.test.context.SpringBootTest;

@SpringBootTest(properties = "spring.datasource.url=${JDBC_URL}")
@WithTestOutbox
class PostgresTest extends Billing {}
