//! Java servers: their jars, by Maven from Maven Central.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail};

use crate::downloads::{keep, run};

/// A small heap and a quick start, for processes that run for seconds.
pub(crate) const JVM: [&str; 5] = [
    "-Xmx512m",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-Xshare:auto",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
];

/// The hint for a missing tool.
pub(crate) const CURE: &str = "install Java 25 or newer and Maven";

/// A folder with all jars of one server.
#[derive(Clone, Debug)]
pub struct Jars {
    folder: PathBuf,
}

impl Jars {
    /// Fetches `artifacts`, each `group:artifact:version`, with all that they need, into the folder `name`; once.
    ///
    /// # Errors
    /// When Java, Maven or Maven Central is unavailable.
    pub(crate) fn fetch(name: &str, artifacts: &[&str]) -> Result<Self> {
        let folder = keep(name, &artifacts.join(" "), |folder| {
            copy(name, artifacts, folder)
        })?;
        Ok(Self { folder })
    }

    /// Compiles sources of ours against the jars, into a folder for [`Self::java_with`]; once. Files of other
    /// kinds are laid beside the classes.
    ///
    /// # Errors
    /// When the compiler is missing, or refuses them.
    pub(crate) fn compile(&self, name: &str, sources: &[(&str, &str)]) -> Result<PathBuf> {
        let recipe: String = sources
            .iter()
            .flat_map(|(file, source)| [*file, *source])
            .collect();
        keep(name, &(self.class_path() + &recipe), |folder| {
            let mut javac = Command::new("javac");
            javac
                .args(["-nowarn", "-cp", &self.class_path(), "-d"])
                .arg(folder);
            for (file, source) in sources {
                let file = folder.join(file);
                std::fs::create_dir_all(file.parent().unwrap_or(folder))?;
                std::fs::write(&file, source)?;
                if file.extension().is_some_and(|kind| kind == "java") {
                    javac.arg(file);
                }
            }
            run(&mut javac, &format!("compile {name}"), CURE)
        })
    }

    /// `java` with a small heap, this class path and this main class.
    pub fn java(&self, main: &str) -> Command {
        let mut java = Command::new("java");
        java.args(JVM).args(self.arguments(main));
        java
    }

    /// The same, with compiled classes of one's own.
    pub fn java_with(&self, classes: &Path, main: &str) -> Command {
        let class_path = format!("{}:{}", classes.display(), self.class_path());
        let mut java = Command::new("java");
        java.args(JVM).args(["-cp", &class_path, main]);
        java
    }

    /// The class path and the main class, for a `java` with other settings.
    pub fn arguments(&self, main: &str) -> [String; 3] {
        ["-cp".to_owned(), self.class_path(), main.to_owned()]
    }

    /// All jars, as `java -cp` and `javac -cp` take it.
    pub fn class_path(&self) -> String {
        format!("{}/*", self.folder.display())
    }
}

fn copy(name: &str, artifacts: &[&str], folder: &Path) -> Result<()> {
    let mut dependencies = String::new();
    for artifact in artifacts {
        let parts: Vec<&str> = artifact.split(':').collect();
        let [group, artifact, version] = parts[..] else {
            bail!("{artifact:?} is not group:artifact:version");
        };
        dependencies += &format!(
            "<dependency><groupId>{group}</groupId><artifactId>{artifact}</artifactId>\
             <version>{version}</version></dependency>\n"
        );
    }
    let pom = folder.join("pom.xml");
    std::fs::write(
        &pom,
        format!(
            "<project xmlns=\"http://maven.apache.org/POM/4.0.0\">\n\
             <modelVersion>4.0.0</modelVersion>\n\
             <groupId>outbox</groupId><artifactId>jars</artifactId><version>1</version>\n\
             <packaging>pom</packaging>\n\
             <dependencies>\n{dependencies}</dependencies>\n</project>\n"
        ),
    )?;
    let mut maven = Command::new("mvn");
    maven
        .args(["--batch-mode", "--quiet", "--file"])
        .arg(&pom)
        .args(["dependency:copy-dependencies", "-DincludeScope=runtime"])
        .arg(format!("-DoutputDirectory={}", folder.display()));
    run(&mut maven, &format!("fetch the jars of {name}"), CURE)
}
