//! What runs the examples in Python, with the packages that they need.

use std::path::PathBuf;

use tokio::process::Command;
use tokio::sync::OnceCell;

use crate::child::{install, kept_dir, sources};

/// A command that must be on the machine.
fn tool(name: &str, cure: &str) -> Command {
    let found = std::env::var_os("PATH")
        .is_some_and(|path| std::env::split_paths(&path).any(|dir| dir.join(name).is_file()));
    assert!(
        found,
        "this test runs an example with {name}, which is not on the PATH: {cure}"
    );
    Command::new(name)
}

/// A Python script, by a Python that has the examples' packages.
pub async fn python(script: &str) -> Command {
    static PYTHON: OnceCell<PathBuf> = OnceCell::const_new();
    let install = async || {
        let folder = kept_dir("python");
        let python = folder.join("bin/python");
        let cure = "install Python 3.15 or newer with its venv module";
        let mut venv = tool("python3", cure);
        venv.args(["-m", "venv"]).arg(&folder);
        let what = "make a Python environment";
        install(venv, what).await;
        let mut pip = Command::new(&python);
        let quietly = ["--quiet", "--disable-pip-version-check", "-r"];
        pip.args(["-m", "pip", "install"])
            .args(quietly)
            .arg(sources().join("python/requirements.txt"));
        install(pip, "install packages from PyPI").await;
        python
    };
    let mut command = Command::new(PYTHON.get_or_init(install).await);
    command.arg(sources().join("python").join(script));
    command
}
