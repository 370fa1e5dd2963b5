//! The recipe for tenants from a template database, in `docs/guides/many-databases.md`.

use outbox_tests::postgres::TestDb;
use sqlx::{AssertSqlSafe, Connection, PgConnection};

use super::*;

async fn execute(url: &str, sql: &str) {
    let mut connection = PgConnection::connect(url).await.expect("a connection");
    let done = sqlx::raw_sql(AssertSqlSafe(sql.to_owned())).execute(&mut connection);
    done.await.expect(sql);
    connection.close().await.expect("closed");
}

/// A migrated template, and a relay's login for its clones.
struct Tenants {
    place: Place,
    clones: Vec<TestDb>,
    relay_url: String,
    template: TestDb,
}

impl Tenants {
    async fn new() -> Self {
        let (place, template) = (Place::new(), TestDb::new().await);
        run(&place, &format!("migrate --store {}", template.url())).ended_with(0);
        let relay_url = template.login("outbox_relay, outbox_operator").await;
        template.pool().close().await;
        Self {
            place,
            clones: Vec::new(),
            relay_url: relay_url.expect("a login"),
            template,
        }
    }

    /// Clones the template, enqueues one message there, and returns the new store's name.
    async fn create(&mut self) -> String {
        let clone = TestDb::copy_of(self.template.name()).await;
        let enqueue = "set role outbox_writer; select outbox.enqueue('orders.placed', '{}')";
        execute(clone.url(), enqueue).await;
        let name = clone.name().to_owned();
        self.clones.push(clone);
        let names: Vec<_> = self.clones.iter().map(TestDb::name).collect();
        let url = |name: &str| {
            let database = format!("/{}", self.template.name());
            let (server, options) = self.relay_url.rsplit_once(&database).expect("a database");
            format!("{server}/{name}{options}")
        };
        let discovery = format!(
            "[[discovery]]\nurl = {:?}\nstore_url = {:?}\n\
             query = \"select datname from pg_database where datname in ('{}')\"\n",
            url("postgres"),
            url("{store}"),
            names.join("', '"),
        );
        self.place.write("outbox.toml", discovery + DESTINATION);
        name
    }
}

#[tokio::test]
async fn clones_of_a_template_deliver_the_same_seq_as_different_messages() {
    let mut tenants = Tenants::new().await;
    tenants.create().await;
    tenants.create().await;
    run(&tenants.place, "relay --once").ended_with(0);
    assert_eq!(ids(&tenants.place).len(), 2);

    // A release upgrades the template, and the tenants from before and after deliver.
    let upgrade = format!("migrate --store {}", tenants.template.url());
    run(&tenants.place, &upgrade).ended_with(0);
    tenants.create().await;
    run(&tenants.place, "relay --once").ended_with(0);
    assert_eq!(ids(&tenants.place).len(), 3);
    let report = run(&tenants.place, "reconcile --json").ended_with(0).json();
    assert_eq!(report["counts"]["ok"], 3, "{report}");
}

#[tokio::test]
async fn long_clones_of_a_template_that_a_relay_opened_deliver_after_adopt() {
    let mut tenants = Tenants::new().await;
    let template = tenants.template.url().to_owned();
    tenants.place.write("outbox.toml", DESTINATION);
    run(&tenants.place, &format!("relay --once --store {template}")).ended_with(0);
    let copies = [tenants.create().await, tenants.create().await];

    let doctor = run(&tenants.place, "doctor");
    let hint = format!(
        "`outbox adopt --store {}`",
        copies.iter().min().expect("two")
    );
    assert!(
        doctor.ended_with(FAILED).stdout.contains(&hint),
        "{doctor:#?}"
    );
    for name in copies {
        run(&tenants.place, &format!("adopt --yes --store {name}")).ended_with(0);
    }

    execute(&template, "drop schema outbox cascade").await;
    run(&tenants.place, &format!("migrate --store {template}")).ended_with(0);
    tenants.create().await;
    run(&tenants.place, "relay --once").ended_with(0);
    assert_eq!(ids(&tenants.place).len(), 3);
}
