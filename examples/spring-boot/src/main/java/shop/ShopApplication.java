package shop;

import commitsend.JdbcUrl;
import java.util.List;
import javax.sql.DataSource;
import org.flywaydb.core.Flyway;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.jdbc.DataSourceBuilder;
import org.springframework.context.annotation.Bean;

@SpringBootApplication
public class ShopApplication {
  public static void main(String[] args) {
    if (List.of(args).contains("migrate")) {
      // Boot also migrates at each start. This step lets the relay start before the service.
      String url = JdbcUrl.from(System.getenv("DATABASE_URL"));
      Flyway.configure().dataSource(url, null, null).load().migrate();
    } else {
      SpringApplication.run(ShopApplication.class, args);
    }
  }

  /** Shares the relay's URL. An application with spring.datasource.url needs no such bean. */
  @Bean
  DataSource dataSource(@Value("${DATABASE_URL}") String url) {
    return DataSourceBuilder.create().url(JdbcUrl.from(url)).build();
  }
}
