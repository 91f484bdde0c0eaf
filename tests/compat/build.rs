//! Takes the examples of the last release from Git, and declares them as modules in `examples.rs`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

const LAST_RELEASE: &str = "3db6790f694b26d20146ed0536784445e6bbbf31";
const EXAMPLES: [&str; 9] = [
    "actix",
    "axum",
    "custom_data",
    "logout",
    "many_issuers",
    "postgres_cache",
    "redis_tls",
    "service",
    "tonic",
];

fn main() -> io::Result<()> {
    let folder = PathBuf::from(env::var_os("OUT_DIR").ok_or(io::ErrorKind::NotFound)?);
    println!("cargo::rerun-if-changed=build.rs");
    let modules = declare_modules(&folder).unwrap_or_else(|_| {
        // Cargo counts a missing file as changed, so it tries again after the history was fetched.
        println!("cargo::rerun-if-changed={}", folder.join("lib.rs").display());
        "const COMPILED_EXAMPLES: usize = 0;\n".to_owned()
    });
    fs::write(folder.join("examples.rs"), modules)
}

fn declare_modules(folder: &Path) -> io::Result<String> {
    check_out("src/greeter.rs", folder)?;
    let mut text = format!(
        "#[path = {:?}] mod shared;\npub use shared::*;\n",
        check_out("src/lib.rs", folder)?
    );
    for name in EXAMPLES {
        text += &format!(
            "#[path = {:?}] mod {name}_example;\n",
            check_out(&format!("{name}.rs"), folder)?
        );
    }
    Ok(format!("{text}const COMPILED_EXAMPLES: usize = {};\n", EXAMPLES.len()))
}

/// Writes a file of the last release's `docs/examples` directly into `folder`, and returns its path.
fn check_out(path: &str, folder: &Path) -> io::Result<PathBuf> {
    let object = format!("{LAST_RELEASE}:docs/examples/{path}");
    let output = Command::new("git").args(["cat-file", "blob", &object]).output()?;
    if !output.status.success() {
        return Err(io::ErrorKind::NotFound.into());
    }
    let file = folder.join(path.trim_start_matches("src/"));
    fs::write(&file, output.stdout)?;
    Ok(file)
}
