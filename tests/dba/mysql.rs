//! The operations on MySQL and MariaDB.

use anyhow::Result;
use outbox_tests::mysql::{Flavor, TestDb};

use crate::connection::{Address, Connection};
use crate::database::{Database, Dumped, Table};
use crate::plan::{Change, Operation, Rows};

pub struct MySql {
    database: TestDb,
    dba: Connection,
}

impl MySql {
    pub async fn create(flavor: Flavor) -> Result<Self> {
        let empty = Self::empty(flavor).await?;
        empty.database.migrated().await.close().await;
        Ok(empty)
    }

    async fn empty(flavor: Flavor) -> Result<Self> {
        let database = TestDb::new(flavor).await;
        let dba = Address::MySql(database.url()).connect().await?;
        Ok(Self { database, dba })
    }

    /// Runs each statement by itself, without foreign key checks.
    async fn run_unchecked(&mut self, statements: &[String]) -> Result<()> {
        self.dba.run("set foreign_key_checks = 0").await?;
        for statement in statements.iter().filter(|text| !text.is_empty()) {
            self.dba.run(statement).await?;
        }
        self.dba.run("set foreign_key_checks = 1").await
    }

    async fn definition(&mut self, table: &Table) -> Result<String> {
        let sql = format!("show create table {}", table.name);
        Ok(self.dba.rows(&sql).await?.remove(0).remove(1))
    }
}

impl Database for MySql {
    const TABLES: &str = "
        select table_name,
               group_concat(concat('`', column_name, '`') order by ordinal_position),
               table_name in (select referenced_table_name
                                from information_schema.referential_constraints
                               where constraint_schema = database())
          from information_schema.columns
         where table_schema = database() and coalesce(generation_expression, '') = ''
           and table_name <> 'outbox_message_status'
         group by table_name order by cast(table_name as binary)";
    const MESSAGES: &str = "select hex(id), n from outbox_message";
    const RECORDS: &str = "select destination, message_key, seq, state from outbox_delivery";
    const STATE: &[&str] = &[
        "select min(n), max(n), count(*) from outbox_message",
        "select last_seq, high_n, version from outbox_head",
        "select * from outbox_gap",
        "select first_seq, last_seq, first_n, last_n from outbox_run order by 1 desc limit 12",
        "select destination, cursor_seq from outbox_progress",
        "select destination, from_seq, to_seq from outbox_route",
        "select destination, owner, epoch from outbox_lease",
        "select time, state, left(info, 80) from information_schema.processlist \
          where db = database() and info is not null and id <> connection_id()",
    ];

    fn address(&self) -> Address {
        Address::MySql(self.database.url())
    }

    fn dba(&mut self) -> &mut Connection {
        &mut self.dba
    }

    fn supports(operation: &Operation) -> bool {
        !matches!(operation, Operation::Swap)
    }

    /// The copy has neither the counter nor the foreign keys, nor rows that commit meanwhile.
    async fn rebuild(&mut self, table: &Table, keep: Rows) -> Result<()> {
        let (name, keep) = (&table.name, table.condition(keep));
        let columns = table.columns.join(",");
        // Foreign keys would follow a renamed table.
        let [first, second] = match table.is_referenced {
            true => [
                format!("drop table {name}"),
                format!("rename table rebuilt to {name}"),
            ],
            false => [
                format!("rename table {name} to replaced, rebuilt to {name}"),
                "drop table replaced".to_owned(),
            ],
        };
        let create = format!("create table rebuilt like {name}");
        let copy =
            format!("insert into rebuilt ({columns}) select {columns} from {name} where {keep}");
        self.run_unchecked(&[create, copy, first, second]).await
    }

    async fn compact(&mut self, table: &Table, variant: usize) -> Result<()> {
        let name = &table.name;
        let sql = match variant % 3 {
            0 => format!("optimize table {name}"),
            1 => format!("alter table {name} force, algorithm = copy"),
            _ => format!("analyze table {name}"),
        };
        self.run_unchecked(&[sql]).await
    }

    /// `TRUNCATE` always resets the counter.
    async fn truncate(&mut self, table: &Table, resets_counter: bool) -> Result<()> {
        let command = if resets_counter {
            "truncate"
        } else {
            "delete from"
        };
        let sql = format!("{command} {}", table.name);
        self.run_unchecked(&[sql]).await
    }

    async fn set_counter(&mut self, table: &Table, change: Change) -> Result<()> {
        let definition = self.definition(table).await?;
        let Some((_, rest)) = definition.split_once("AUTO_INCREMENT=") else {
            return Ok(());
        };
        let next: i64 = rest.split(' ').next().unwrap_or_default().parse()?;
        let next = match change {
            Change::Reset => 1,
            Change::Add(n) => (next + n).max(1),
        };
        let sql = format!("alter table {} auto_increment = {next}", table.name);
        self.dba.run(&sql).await
    }

    /// As in `mysqldump --single-transaction`, the counters are newer than the snapshot.
    async fn dump(&mut self, tables: &[Table]) -> Result<Vec<Dumped>> {
        let begin = "start transaction with consistent snapshot";
        self.dba.run(begin).await?;
        let mut dump = Vec::new();
        for table in tables {
            let (name, counter) = (&table.name, self.definition(table).await?);
            let literals = table.columns.iter().map(|column| {
                format!("concat('unhex(', quote(hex(cast({column} as binary))), ')')")
            });
            let literals = literals.collect::<Vec<_>>().join(",");
            let sql = format!("select concat('(', concat_ws(',', {literals}), ')') from {name}");
            let values = self.dba.column(&sql).await?.join(",");
            let rows = match values.is_empty() {
                true => values,
                false => format!(
                    "replace into {name} ({}) values {values}",
                    table.columns.join(",")
                ),
            };
            let table = table.clone();
            dump.push(Dumped {
                table,
                rows,
                counter,
            });
        }
        self.dba.run("commit").await?;
        Ok(dump)
    }

    /// The atomic restore keeps the tables and their counters. The other is `mysqldump`'s script.
    async fn restore(&mut self, dump: &[Dumped], is_atomic: bool) -> Result<()> {
        let steps = dump.iter().flat_map(|dumped| {
            let (name, rows) = (&dumped.table.name, dumped.rows.clone());
            match is_atomic {
                true => vec![format!("delete from {name}"), rows],
                false => {
                    let drop = format!("drop table if exists {name}");
                    vec![drop, dumped.counter.clone(), rows]
                }
            }
        });
        let mut steps: Vec<_> = steps.filter(|step| !step.is_empty()).collect();
        if is_atomic && !steps.is_empty() {
            steps = vec![format!("start transaction; {}; commit", steps.join(";"))];
        }
        self.run_unchecked(&steps).await
    }

    /// The dump has no procedures, so the guide requires `outbox migrate` after it.
    async fn move_to_clone(&mut self, tables: &[Table]) -> Result<()> {
        let dump = self.dump(tables).await?;
        *self = Self::empty(self.database.flavor()).await?;
        self.restore(&dump, false).await?;
        // If this fails, the relays must report the missing procedures.
        let _ = self.address().open().await?.1.migrate().await;
        Ok(())
    }

    async fn kill_connections(&mut self) -> Result<()> {
        let others = "select id from information_schema.processlist \
                       where db = database() and id <> connection_id()";
        for id in self.dba.column(others).await? {
            // The connection may have ended meanwhile.
            let _ = self.dba.run(&format!("kill {id}")).await;
        }
        Ok(())
    }
}
