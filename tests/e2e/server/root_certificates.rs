//! A machine without root certificates, such as a small image in a pipeline.

use authmesh_test_support::ports::Port;
use authmesh_test_support::process::command;
use authmesh_test_support::tools;

use super::steps::assert_has;

#[test]
fn the_check_warns_and_the_start_fails() {
    tools::require_linux("root certificates in files");
    let empty = tempfile::tempdir().unwrap();
    let issuer = Port::reserve();
    for (arguments, code) in [("config check", 0), ("serve --state-dir state", 2)] {
        let output = command(tools::authmesh_binary())
            .args(arguments.split(' '))
            .current_dir(empty.path())
            .env("SSL_CERT_FILE", "/dev/null")
            .env("SSL_CERT_DIR", empty.path())
            .env("AUTHMESH_SERVER_LISTEN", "127.0.0.1:0")
            .env("AUTHMESH_ADMIN_LISTEN", "off")
            .env("AUTHMESH_ISSUERS_0_URL", format!("https://{}", issuer.address()))
            .env("AUTHMESH_ISSUERS_0_AUDIENCE", "api")
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert_has(
            &String::from_utf8_lossy(&output.stderr),
            &["ca-certificates", "http.ca_file"],
        );
    }
}
