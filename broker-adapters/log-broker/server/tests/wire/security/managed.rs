//! Users and rules that change while the broker runs.

use outbox_broker::{Broker, BrokerOptions, Operation, Pattern, Rule, SecurityOptions};
use proto_kafka::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use proto_kafka::messages::create_acls_request::AclCreation;
use proto_kafka::messages::delete_acls_request::DeleteAclsFilter;
use proto_kafka::messages::describe_user_scram_credentials_request::UserName;
use proto_kafka::messages::{
    AlterUserScramCredentialsRequest, CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest,
    DescribeUserScramCredentialsRequest, InitProducerIdRequest,
};
use proto_kafka::protocol::StrBytes;
use ring::pbkdf2;

use super::rig::*;
use crate::rig::{Client, Rig, TOPIC, batch, produce_request};

const SALT: &[u8] = b"as good as any other";
const TOPIC_REFUSED: i16 = 29;
const SECURITY_DISABLED: i16 = 54;
pub const READ: i8 = 3;
pub const WRITE: i8 = 4;
pub const ALLOW: i8 = 3;
pub const DENY: i8 = 2;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// The user `mail` administers, `shop` may do nothing.
fn administered(options: &mut BrokerOptions) {
    options.security.users = vec![user("shop"), user("mail")];
    options.security.rules = vec![Rule {
        users: vec!["mail".to_owned()],
        allow: vec![Operation::All],
        topics: vec![Pattern::from("*")],
        cluster: true,
        ..Rule::default()
    }];
}

/// Restarts the broker on the same log.
async fn restart(rig: Rig) -> Rig {
    rig.broker.stop().await;
    let mut options = crate::rig::options(&rig.dir);
    administered(&mut options);
    let broker = Broker::start(options).await.expect("starts again");
    Rig { broker, ..rig }
}

fn credential(name: &str, password: &str, iterations: u32) -> ScramCredentialUpsertion {
    let mut salted = vec![0; 32];
    let times = iterations.try_into().expect("some");
    let (algorithm, password) = (pbkdf2::PBKDF2_HMAC_SHA256, password.as_bytes());
    pbkdf2::derive(algorithm, times, SALT, password, &mut salted);
    ScramCredentialUpsertion::default()
        .with_name(text(name))
        .with_mechanism(1)
        .with_iterations(iterations as i32)
        .with_salt(SALT.into())
        .with_salted_password(salted.into())
}

async fn alter_user(client: &mut Client, request: AlterUserScramCredentialsRequest) -> i16 {
    client.call(0, &request).await.results[0].error_code
}

#[tokio::test]
async fn a_created_user_can_log_in_across_restarts_until_deleted() {
    let rig = guarded(administered).await;
    let mut admin = logged_in(&rig, "mail").await;
    let make =
        |credential| AlterUserScramCredentialsRequest::default().with_upsertions(vec![credential]);
    let weak = make(credential("new", "secret", 4_095));
    assert_eq!(alter_user(&mut admin, weak).await, 93);
    let configured = make(credential("shop", "secret", 4_096));
    assert_eq!(alter_user(&mut admin, configured).await, 93);
    let new = make(credential("new", "secret", 4_096));
    let mut stranger = logged_in(&rig, "shop").await;
    assert_eq!(alter_user(&mut stranger, new.clone()).await, 31);
    assert_eq!(alter_user(&mut admin, new).await, 0);

    let [sha256, _] = scrams();
    let log_in = async |rig: &Rig| {
        let mut client = rig.connect().await;
        let failed = sha256.log_in(&mut client, "new", "secret").await;
        (failed == 0).then_some(client)
    };
    log_in(&rig).await.expect("in");
    let rig = restart(rig).await;
    let mut new = log_in(&rig).await.expect("in after a restart");
    let mut admin = logged_in(&rig, "mail").await;
    let named = ["new", "nobody"].map(|name| UserName::default().with_name(text(name)));
    let ask = DescribeUserScramCredentialsRequest::default().with_users(Some(named.to_vec()));
    let told = admin.call(0, &ask).await.results;
    let info = &told[0].credential_infos[0];
    assert_eq!(
        (info.mechanism, info.iterations, told[1].error_code),
        (1, 4_096, 91)
    );
    let refused = logged_in(&rig, "shop").await.call(0, &ask).await;
    let refused: Vec<_> = refused.results.iter().map(|r| r.error_code).collect();
    assert_eq!(refused, [31, 31], "each that was named is answered");

    let gone = ScramCredentialDeletion::default()
        .with_name(text("new"))
        .with_mechanism(1);
    let remove = AlterUserScramCredentialsRequest::default().with_deletions(vec![gone]);
    assert_eq!(alter_user(&mut admin, remove.clone()).await, 0);
    assert_eq!(alter_user(&mut admin, remove).await, 91);
    assert!(log_in(&rig).await.is_none(), "he is gone");
    is_cut_off(&mut new).await;
}

/// Asserts that the next request closes the connection. After a mere error, the client would not
/// log in again when its user is recreated.
async fn is_cut_off(client: &mut Client) {
    let request = produce_request(-1, &[(0, batch(&["x"]))]);
    client.send(9, &request).await;
    client.expect_closed().await;
}

#[tokio::test]
async fn recreating_a_user_does_not_revive_old_connections() {
    let rig = guarded(administered).await;
    rig.create_topic(TOPIC, 1).await;
    let mut admin = logged_in(&rig, "mail").await;
    let rule = acl("new", TOPIC, WRITE, ALLOW);
    assert_eq!(create(&mut admin, vec![rule]).await, [0]);
    let [sha256, _] = scrams();
    let gone = ScramCredentialDeletion::default()
        .with_name(text("new"))
        .with_mechanism(1);
    let mut clients = Vec::new();
    for password in ["stolen", "secret"] {
        let made = credential("new", password, 4_096);
        let make = AlterUserScramCredentialsRequest::default().with_upsertions(vec![made]);
        assert_eq!(alter_user(&mut admin, make).await, 0);
        let mut client = rig.connect().await;
        assert_eq!(sha256.log_in(&mut client, "new", password).await, 0);
        assert_eq!(client.produce(0, batch(&["x"])).await.error_code, 0);
        clients.push(client);
        if password == "stolen" {
            let remove =
                AlterUserScramCredentialsRequest::default().with_deletions(vec![gone.clone()]);
            assert_eq!(alter_user(&mut admin, remove).await, 0);
        }
    }
    is_cut_off(&mut clients[0]).await;
}

#[tokio::test]
async fn removing_a_configured_user_does_not_revive_an_old_password() {
    let rig = guarded(administered).await;
    let made = credential("new", "leaked", 4_096);
    let make = AlterUserScramCredentialsRequest::default().with_upsertions(vec![made]);
    let mut admin = logged_in(&rig, "mail").await;
    assert_eq!(alter_user(&mut admin, make).await, 0);
    let mut without = crate::rig::options(&rig.dir);
    administered(&mut without);
    let mut with = without.security.clone();
    with.users.push(user("new"));
    let [sha256, _] = scrams();
    for (is_right, security) in [(true, with), (false, without.security)] {
        let mut client = rig.connect().await;
        let failed = sha256.log_in(&mut client, "new", "leaked").await;
        assert_eq!(failed == 0, is_right);
        rig.broker.reload(security).await.expect("taken over");
    }
    let mut client = rig.connect().await;
    assert_ne!(sha256.log_in(&mut client, "new", "leaked").await, 0);
}

pub fn acl(user: &str, topic: &str, operation: i8, permission: i8) -> AclCreation {
    AclCreation::default()
        .with_resource_type(2)
        .with_resource_name(text(topic))
        .with_resource_pattern_type(3)
        .with_principal(text(&format!("User:{user}")))
        .with_host(text("*"))
        .with_operation(operation)
        .with_permission_type(permission)
}

pub async fn create(client: &mut Client, acls: Vec<AclCreation>) -> Vec<i16> {
    let request = CreateAclsRequest::default().with_creations(acls);
    let results = client.call(3, &request).await.results;
    results.iter().map(|result| result.error_code).collect()
}

/// User, operation and permission of every rule about the topic.
async fn rules(client: &mut Client) -> Vec<(String, i8, i8)> {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(2)
        .with_resource_name_filter(Some(text(TOPIC)))
        .with_pattern_type_filter(2)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(1)
        .with_permission_type(1);
    let answer = client.call(3, &request).await;
    assert_eq!(answer.error_code, 0);
    let acls = answer.resources.iter().flat_map(|resource| &resource.acls);
    acls.map(|acl| {
        (
            acl.principal.to_string(),
            acl.operation,
            acl.permission_type,
        )
    })
    .collect()
}

#[tokio::test]
async fn a_rule_is_in_force_at_once_and_after_a_restart_until_it_is_removed() {
    let rig = guarded(administered).await;
    rig.create_topic(TOPIC, 1).await;
    let (mut admin, mut shop) = (logged_in(&rig, "mail").await, logged_in(&rig, "shop").await);
    let write = acl("shop", TOPIC, WRITE, ALLOW);
    assert_eq!(create(&mut shop, vec![write.clone()]).await, [31]);
    assert_eq!(
        shop.produce(0, batch(&["x"])).await.error_code,
        TOPIC_REFUSED
    );
    let an_id = InitProducerIdRequest::default().with_transactional_id(None);
    assert_eq!(shop.call(4, &an_id).await.error_code, 31);
    let nobody = acl("shop", TOPIC, WRITE, ALLOW).with_principal(text("shop"));
    let made = create(&mut admin, vec![write, nobody, acl("*", TOPIC, READ, DENY)]).await;
    assert_eq!(made, [0, 42, 0]);
    let as_configured = acl("shop", "orders.*", WRITE, DENY);
    assert_eq!(create(&mut admin, vec![as_configured]).await, [42]);
    assert_eq!(shop.call(4, &an_id).await.error_code, 0);
    assert_eq!(shop.produce(0, batch(&["x"])).await.error_code, 0);
    assert_eq!(shop.fetch(0, 0).await.error_code, TOPIC_REFUSED);
    assert_eq!(
        admin.fetch(0, 0).await.error_code,
        0,
        "nobody locks him out"
    );

    let rig = restart(rig).await;
    let (mut admin, mut shop) = (logged_in(&rig, "mail").await, logged_in(&rig, "shop").await);
    assert_eq!(shop.produce(0, batch(&["x"])).await.error_code, 0);
    let denied = ("User:*".to_owned(), READ, DENY);
    let allowed = ("User:shop".to_owned(), WRITE, ALLOW);
    assert_eq!(rules(&mut admin).await, [denied.clone(), allowed]);
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(1)
        .with_resource_name_filter(None)
        .with_host_filter(None)
        .with_pattern_type_filter(1)
        .with_principal_filter(Some(text("User:shop")))
        .with_operation(1)
        .with_permission_type(1);
    let delete = DeleteAclsRequest::default().with_filters(vec![filter]);
    let gone = admin.call(3, &delete).await.filter_results.remove(0);
    assert_eq!((gone.error_code, gone.matching_acls.len()), (0, 1));
    assert_eq!(rules(&mut admin).await, [denied]);
    assert_eq!(
        shop.produce(0, batch(&["x"])).await.error_code,
        TOPIC_REFUSED
    );
}

#[tokio::test]
async fn a_rule_is_about_its_address_however_that_is_written() {
    let rig = guarded(administered).await;
    rig.create_topic(TOPIC, 1).await;
    let (mut admin, mut shop) = (logged_in(&rig, "mail").await, logged_in(&rig, "shop").await);
    let deny = acl("shop", TOPIC, WRITE, DENY).with_host(text("::ffff:127.0.0.1"));
    let made = create(&mut admin, vec![acl("shop", TOPIC, WRITE, ALLOW), deny]).await;
    assert_eq!(made, [0, 0]);
    let answer = shop.produce(0, batch(&["x"])).await;
    assert_eq!(answer.error_code, TOPIC_REFUSED);
}

#[tokio::test]
async fn where_everybody_may_do_everything_no_rule_locks_the_others_out() {
    let rig = Rig::with_topic(1).await;
    let mut client = rig.connect().await;
    let made = create(&mut client, vec![acl("shop", TOPIC, WRITE, ALLOW)]).await;
    assert_eq!(made, [SECURITY_DISABLED]);
    assert_eq!(client.produce(0, batch(&["x"])).await.error_code, 0);
    let new = credential("new", "secret", 4_096);
    let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![new]);
    assert_eq!(alter_user(&mut client, request).await, SECURITY_DISABLED);
}

#[tokio::test]
async fn a_reload_applies_to_connected_clients() {
    let rig = guarded(administered).await;
    rig.create_topic(TOPIC, 1).await;
    let mut shop = logged_in(&rig, "shop").await;
    assert_eq!(
        shop.produce(0, batch(&["x"])).await.error_code,
        TOPIC_REFUSED
    );
    let mut options = crate::rig::options(&rig.dir);
    administered(&mut options);
    let mut wanted = options.security;
    wanted.users.push(user("new"));
    wanted.rules.push(Rule {
        users: vec!["shop".to_owned()],
        allow: vec![Operation::Write],
        topics: vec![Pattern::from(TOPIC)],
        ..Rule::default()
    });
    rig.broker.reload(wanted.clone()).await.expect("taken over");
    assert_eq!(shop.produce(0, batch(&["x"])).await.error_code, 0);
    logged_in(&rig, "new").await;

    let unknown = SecurityOptions {
        users: Vec::new(),
        ..wanted.clone()
    };
    rig.broker
        .reload(unknown)
        .await
        .expect_err("rules for nobody");
    assert_eq!(
        shop.produce(0, batch(&["x"])).await.error_code,
        0,
        "all stays"
    );
    wanted.users.retain(|user| user.name != "shop");
    wanted.rules.truncate(1);
    rig.broker.reload(wanted).await.expect("taken over");
    is_cut_off(&mut shop).await;
}

#[tokio::test]
async fn a_configuration_that_asks_less_of_clients_is_not_taken_over_while_they_are_served() {
    let rig = guarded(administered).await;
    let mut configured = crate::rig::options(&rig.dir);
    administered(&mut configured);
    let without_rules = SecurityOptions {
        rules: Vec::new(),
        ..configured.security.clone()
    };
    // Simulates a configuration file that is missing during the reload.
    for weaker in [SecurityOptions::default(), without_rules] {
        let refused = rig.broker.reload(weaker).await.expect_err("refused");
        assert!(refused.to_string().contains("restart"), "{refused}");
    }
    let mut shop = logged_in(&rig, "shop").await;
    let refused = shop.produce(0, batch(&["x"])).await.error_code;
    assert_eq!(refused, TOPIC_REFUSED, "the rules are in force");
}
