#!/bin/sh
# rustdoc with its unstable JSON output enabled.
# RUSTC_BOOTSTRAP is set here and not for Cargo, because build scripts watch that variable and Cargo
# would rebuild the dependencies.
RUSTC_BOOTSTRAP=1 exec rustdoc "$@"
