//! A relay inside a program, which delivers every topic to `archive.txt`.

use commitsend::relay::Embedded;
use file_sink::FileSink;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt::init();
    let relay = Embedded::new(std::env::var("DATABASE_URL")?)
        .sink("archive", &["*"], FileSink("archive.txt".into()))
        .connect()
        .await?;
    Ok(relay.run(commitsend::shutdown_signal()?).await?)
}
