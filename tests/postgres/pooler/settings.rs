//! The store's statements run with the same settings behind a pooler as on a direct connection.

use outbox_core::{Admin, Store};
use outbox_tests::conformance::stage::{destination, keep_nothing};
use outbox_tests::postgres::PgBouncer;

use crate::stage::{Stage, connect};

/// Gives the database unsuitable defaults. Records all settings during a heartbeat, which is a
/// single statement, during an operator's transaction, and during the script that attaches
/// partitions.
const RECORD: &str = "
    create table public.seen (is_pooled bool, call text, name text, setting text);
    grant insert on public.seen to public;
    create function public.record(call text) returns void language sql as $$
        insert into public.seen select null, call, name, setting from pg_settings $$;
    create function public.on_write() returns trigger language plpgsql as $$
        begin perform public.record(tg_argv[0]); return null; end $$;
    create trigger seen after insert on outbox.relay
        execute function public.on_write('statement');
    create trigger seen after insert on outbox.destination
        execute function public.on_write('transaction');
    drop function outbox.maintain_attach;
    create function outbox.maintain_attach() returns text language plpgsql as $$
        begin perform public.record('script'); return null; end $$;
    do $$ declare setting text; begin
        foreach setting in array array[
            'jit = on', 'synchronous_commit = off', 'statement_timeout = 3600000',
            'idle_in_transaction_session_timeout = 3600000',
            'default_transaction_isolation = serializable']
        loop
            execute format('alter database %I set %s', current_database(), setting);
        end loop;
    end $$";

const DIFFERENCES: &str = "
    select distinct concat(call, ': ', name, ' = ', pooled.setting) collate \"C\"
      from public.seen direct join public.seen pooled using (call, name)
     where pooled.is_pooled and not direct.is_pooled and pooled.setting <> direct.setting
       and name <> 'default_transaction_isolation' order by 1";

#[tokio::test]
async fn every_kind_of_call_has_the_settings_of_a_direct_connection() {
    let stage = Stage::new().await;
    stage.run(RECORD).await;
    // A superuser's store rejects the triggers.
    let direct = stage.database.login("outbox_relay, outbox_operator").await;
    let direct = direct.expect("login");
    let program = PgBouncer::program().expect("PgBouncer is installed");
    let pooler = PgBouncer::start(&program, &direct, 1).await;
    let pooler = pooler.expect("start pgbouncer");
    let pooled = pooler.url(stage.database.name());
    for (url, name, mark) in [
        (
            &direct,
            "direct",
            "update public.seen set is_pooled = false",
        ),
        (
            &pooled,
            "pooled",
            "update public.seen set is_pooled = true where is_pooled is null",
        ),
    ] {
        let store = connect(url, "outbox").await;
        store.beat(name).await.expect("beat");
        let declared = store.declare(&[destination(name, &["*"])]).await;
        declared.expect("declare");
        store.maintain(&keep_nothing()).await.expect("maintain");
        stage.run(mark).await;
    }

    let without_jit = "select count(distinct (is_pooled, call)) from public.seen
                        where name = 'jit' and setting = 'off'";
    assert_eq!(stage.number(without_jit).await, 6);
    let differences = sqlx::query_scalar(DIFFERENCES).fetch_all(stage.pool());
    let differences: Vec<String> = differences.await.expect("compare");
    // Behind a pooler, a single statement is not prepared, and is in a transaction.
    let expected = [
        "statement: idle_in_transaction_session_timeout = 30000",
        "statement: plan_cache_mode = force_custom_plan",
    ];
    assert_eq!(differences, expected);
}
