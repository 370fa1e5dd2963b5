//! The manual's tables are those of the code.

use std::path::Path;

use outbox_broker_adapters::ADAPTERS;
use outbox_broker_kit::testing::expect_manual;

fn page(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../docs")
        .join(name);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

#[test]
fn the_table_of_brokers_has_a_row_for_each_with_its_promises() {
    let manual = page("brokers/README.md");
    for adapter in ADAPTERS {
        let (name, promises) = (adapter.name, adapter.promises);
        let row = format!(
            "| [{name}]({name}.md) | `{}` | {} | {} | {} |",
            adapter.example, promises.sent, promises.order, promises.once
        );
        assert!(
            manual.contains(&row),
            "docs/brokers/README.md lacks the row\n{row}"
        );
    }
}

#[test]
fn each_page_lists_the_options_of_its_broker() {
    for adapter in ADAPTERS {
        expect_manual(adapter, &page(&format!("brokers/{}.md", adapter.name)));
    }
}
