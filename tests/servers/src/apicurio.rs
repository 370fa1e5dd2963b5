//! Apicurio Registry, through its API that is compatible with Confluent Schema Registry.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::downloads::{keep, python, run};
use crate::jars::{CURE, JVM};
use crate::net::Greeting;
use crate::{Server, versions};

const API: &str = "/apis/ccompat/v6";
const GREETING: Greeting = Greeting {
    say: b"GET /apis/ccompat/v6/subjects HTTP/1.0\r\nHost: localhost\r\n\r\n",
    hear: b" 200 OK",
};

/// One registry without logins. It keeps its schemas in memory, so a restart loses them.
///
/// # Errors
/// When it cannot be downloaded, or does not start.
pub fn start() -> Result<Server> {
    let name = format!("apicurio-registry-app-{}", versions::APICURIO);
    let folder = keep("apicurio", &name, |folder| {
        let artifact = format!("io.apicurio:apicurio-registry-app:{}", versions::APICURIO);
        let mut maven = Command::new("mvn");
        maven
            .args(["--batch-mode", "--quiet", "dependency:copy"])
            .arg(format!("-Dartifact={artifact}:tar.gz:all"))
            .arg(format!("-DoutputDirectory={}", folder.display()));
        run(maven.current_dir(folder), "fetch Apicurio Registry", CURE)?;
        let archive = folder.join(format!("{name}-all.tar.gz"));
        let mut tar = Command::new("tar");
        tar.arg("-xzf").arg(&archive).current_dir(folder);
        run(&mut tar, "unpack Apicurio Registry", "install tar")?;
        Ok(std::fs::remove_file(archive)?)
    })?;
    let mut server = Server::empty("apicurio", GREETING)?;
    server.url = format!("http://{}{API}", server.address());
    let mut java = Command::new("java");
    java.args(JVM)
        .arg("-Dquarkus.http.host=127.0.0.1")
        .arg(format!("-Dquarkus.http.port={}", server.port()))
        .arg("-jar")
        .arg(folder.join(format!("{name}-runner.jar")));
    server.spawn(java)?;
    Ok(server)
}

/// Registers the next version of `subject`. `request` is JSON with `schema` and any `references`.
///
/// # Errors
/// When the registry rejects it.
pub fn register(server: &Server, subject: &str, request: &str) -> Result<()> {
    let mut stream = TcpStream::connect(server.address())?;
    let request = format!(
        "POST {API}/subjects/{subject}/versions HTTP/1.0\r\nHost: localhost\r\n\
         Content-Type: application/vnd.schemaregistry.v1+json\r\n\
         Content-Length: {}\r\n\r\n{request}",
        request.len()
    );
    stream.write_all(request.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let is_ok = response.split(' ').nth(1) == Some("200");
    ensure!(is_ok, "cannot register {subject}: {response}");
    Ok(())
}

/// Returns a Python interpreter that has Confluent's client with its Avro deserializer.
///
/// # Errors
/// When Python or the packages cannot be installed.
pub fn confluent_python() -> Result<PathBuf> {
    Ok(python("confluent-avro", versions::CONFLUENT_AVRO)?.join("bin/python"))
}
