use super::*;

const ID: &str = "01890000-0000-7000-8000-000000000001";

async fn read(name: &str, text: &str) -> Result<Vec<Sighting>, LedgerError> {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join(name);
    std::fs::write(&path, text).expect("written");
    let ids = Ids::open(&path, &IdColumns::default());
    ids.map_err(LedgerError::Unreadable)?.page().await
}

#[tokio::test]
async fn ids_are_read_in_each_way_that_they_may_be_written() {
    for (name, text, timed) in [
        ("a.ndjson", format!("\"{ID}\"\n\n"), false),
        (
            "a.ndjson",
            format!("{{\"id\":\"{ID}\",\"at\":\"2026-01-31T12:00:00Z\",\"x\":1}}"),
            true,
        ),
        ("a.csv", format!("{ID}\r\n"), false),
        (
            "a.csv",
            format!("when,at,ID\nx,2026-01-31T12:00:00Z,\"{ID}\"\n"),
            true,
        ),
        // As `\copy … csv header` and a spreadsheet write it.
        (
            "a.csv",
            format!("\u{feff}id,at\n{ID},2026-01-31 12:00:00.123456+00\n"),
            true,
        ),
    ] {
        let ids = read(name, &text).await.expect(&text);
        assert_eq!(
            (ids.len(), ids[0].id.to_string().as_str()),
            (1, ID),
            "{text}"
        );
        assert_eq!(ids[0].arrived_at.is_some(), timed, "{text}");
    }
}

#[tokio::test]
async fn a_wrong_line_is_named() {
    for (name, text, problem) in [
        ("a.csv", format!("{ID}\n{ID}x\n"), "line 2 of "),
        (
            "a.ndjson",
            format!("\"{ID}\"\n\"\"\n17\n"),
            "\"\" is not a UUID",
        ),
        (
            "a.csv",
            format!("id,at\n{ID},noon\n"),
            "\"noon\" is not a time",
        ),
        (
            "a.ndjson",
            format!("{{\"id\":\"{ID}\",\"at\":\"noon\"}}"),
            "\"noon\" is not a time",
        ),
        (
            "a.ndjson",
            format!("{{\"id\":\"{ID}\",\"at\":17}}"),
            "\"at\" is 17",
        ),
        ("a.csv", format!("order,message\n{ID},{ID}\n"), "line 2 of "),
        (
            "a.csv",
            format!("order,message\n{ID},{ID}\n"),
            "several columns hold UUIDs: \"order\", \"message\"",
        ),
    ] {
        let error = read(name, &text).await.expect_err(&text).to_string();
        assert!(error.contains(problem), "{error}");
    }
}

#[tokio::test]
async fn id_column_is_found_by_its_name_or_its_values() {
    let other = Uuid::max();
    for text in [
        format!("receipt\n{ID}\n"),
        format!("7\t{ID}\n"),
        format!("id,Message ID,order\n7,{ID},{other}\n"),
        format!("Export;;\nrun;{other};\n;;\nid;note;at\n{ID};x;NULL\n"),
        format!(" id | n\n----+---\n {ID} | 1\n(1 row)\n"),
        format!("id\n{{{ID}}}\nid\n"),
        format!("[\"{ID}\"]"),
        format!("[{{\"id\":7,\"messageId\":\"{ID}\"}}]"),
    ] {
        let ids = read("export", &text).await.expect(&text);
        let ids: Vec<_> = ids.iter().map(|s| s.id.to_string()).collect();
        assert_eq!(ids, [ID], "{text}");
    }
}

#[tokio::test]
async fn broken_first_id_is_not_taken_for_a_header() {
    for text in [format!("{}\n{ID}\n", &ID[1..]), format!("id\n17\n{ID}\n")] {
        let error = read("a.csv", &text).await.expect_err(&text).to_string();
        assert!(error.contains("is not a UUID"), "{error}");
    }
}
