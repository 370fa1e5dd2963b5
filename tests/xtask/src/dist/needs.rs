//! What a binary needs from the machine that runs it.

use std::env::consts::OS;
use std::fmt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::output;

/// The libraries of every Linux with glibc. Python's `manylinux` tags allow them all.
const SYSTEM_LIBRARIES: [&str; 7] = [
    "ld-linux",
    "libc.so.6",
    "libdl.so.2",
    "libgcc_s.so.1",
    "libm.so.6",
    "libpthread.so.0",
    "librt.so.1",
];

/// The directories of the libraries of every macOS.
const SYSTEM_DIRECTORIES: [&str; 2] = ["/usr/lib/", "/System/Library/"];

/// A system, with its major and minor version.
#[derive(Clone, Copy)]
pub enum System {
    Glibc((u32, u32)),
    MacOs((u32, u32)),
}

impl fmt::Display for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Glibc((major, minor)) => write!(f, "glibc {major}.{minor}"),
            Self::MacOs((major, minor)) => write!(f, "macOS {major}.{minor}"),
        }
    }
}

pub struct Needs {
    /// The oldest system that runs it.
    pub system: System,
    /// Shared libraries that not every such system has.
    pub libraries: Vec<String>,
}

impl Needs {
    pub fn read(file: &Path) -> Result<Self> {
        let headers = output(Command::new("objdump").arg("--private-headers").arg(file))?;
        match OS {
            "macos" => Self::of_mach_o(&headers),
            _ => Self::of_elf(&headers),
        }
    }

    fn of_elf(headers: &str) -> Result<Self> {
        let (mut glibc, mut libraries) = (None, Vec::new());
        for line in headers.lines() {
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                ["NEEDED", name] if !SYSTEM_LIBRARIES.iter().any(|l| name.starts_with(l)) => {
                    libraries.push(name.to_owned());
                }
                [_, _, _, name] => glibc = glibc.max(name.strip_prefix("GLIBC_").and_then(version)),
                _ => {}
            }
        }
        let glibc = glibc.context("the binary does not link glibc. Hint: build it on Debian")?;
        let system = System::Glibc(glibc);
        Ok(Self { system, libraries })
    }

    fn of_mach_o(headers: &str) -> Result<Self> {
        let (mut oldest, mut libraries) = (None, Vec::new());
        for line in headers.lines() {
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                ["name", path, ..] if !SYSTEM_DIRECTORIES.iter().any(|d| path.starts_with(d)) => {
                    libraries.push(path.to_owned());
                }
                ["minos", text] => oldest = version(text),
                _ => {}
            }
        }
        let system = System::MacOs(oldest.context(
            "the binary names no oldest macOS. Hint: build it with MACOSX_DEPLOYMENT_TARGET=11.0",
        )?);
        Ok(Self { system, libraries })
    }

    /// Returns the wheel's platform tag (PEP 600). Plain `linux` promises no portability.
    pub fn platform_tag(&self, arch: &str) -> String {
        match self.system {
            System::Glibc(_) if !self.libraries.is_empty() => format!("linux_{arch}"),
            System::Glibc((major, minor)) => format!("manylinux_{major}_{minor}_{arch}"),
            System::MacOs((major, minor)) => {
                format!("macosx_{major}_{minor}_{arch}").replace("aarch64", "arm64")
            }
        }
    }
}

/// Parses a version such as `2.2.5`.
fn version(text: &str) -> Option<(u32, u32)> {
    let mut parts = text.split('.');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADERS: &str = "
        NEEDED               libc.so.6
        NEEDED               ld-linux-x86-64.so.2
        required from libc.so.6:
          0x09691a75 0x00 03 GLIBC_2.2.5
          0x069691b4 0x00 02 GLIBC_2.34
          0x0d696919 0x00 04 GLIBC_2.9
          0x0b792650 0x00 05 GCC_3.0";

    #[test]
    fn platform_tag_has_the_newest_glibc_and_needs_a_portable_binary() {
        let tag = |headers: &str| {
            Needs::of_elf(headers)
                .expect("valid")
                .platform_tag("x86_64")
        };
        assert_eq!(tag(HEADERS), "manylinux_2_34_x86_64");
        let with_openssl = format!("NEEDED libssl.so.3{HEADERS}");
        assert_eq!(tag(&with_openssl), "linux_x86_64");
    }

    #[test]
    fn macos_binary_has_its_oldest_version_and_foreign_libraries() {
        let headers = "
                sdk 15.2
              minos 11.0
               name /usr/lib/libSystem.B.dylib (offset 24)
               name /opt/homebrew/lib/libssl.3.dylib (offset 24)";
        let needs = Needs::of_mach_o(headers).expect("valid");
        assert_eq!(needs.platform_tag("aarch64"), "macosx_11_0_arm64");
        assert_eq!(needs.libraries, ["/opt/homebrew/lib/libssl.3.dylib"]);
    }
}
