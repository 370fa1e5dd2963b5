<?xml version="1.0" encoding="UTF-8"?>
<!-- Installs or upgrades the outbox's schema. A rollback keeps it: it may hold unsent messages. -->
<databaseChangeLog xmlns="http://www.liquibase.org/xml/ns/dbchangelog"
    xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
    xsi:schemaLocation="http://www.liquibase.org/xml/ns/dbchangelog
        http://www.liquibase.org/xml/ns/dbchangelog/dbchangelog-latest.xsd">
  <changeSet id="postgresql" author="commitsend" dbms="postgresql" runOnChange="true">
    <sqlFile path="commitsend/postgresql/R__commitsend_schema.sql" encoding="UTF-8"
        splitStatements="false" stripComments="false"/>
    <rollback/>
  </changeSet>
  <changeSet id="mysql" author="commitsend" dbms="mysql,mariadb" runOnChange="true">
    <sqlFile path="commitsend/liquibase/mysql.sql" encoding="UTF-8"
        endDelimiter="//" stripComments="false"/>
    <rollback/>
  </changeSet>
</databaseChangeLog>
