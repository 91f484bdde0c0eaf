//! Tests of the section `[tls]`.

use crate::config::tests::*;

const FILES: &str = "cert_file = \"tls.pem\"\nkey_file = \"tls.pem\"\n";

fn with_tls(section: &str) -> Setup {
    Setup::new(format!("{MINIMAL}[tls]\n{section}")).with("tls.pem", PEM)
}

#[test]
fn an_incomplete_section_does_not_fall_back_to_plain_http() {
    with_tls("cert_file = \"tls.pem\"").assert_rejected("5: tls.cert_file is set without its private key");
    with_tls("key_file = \"tls.pem\"").assert_rejected("5: tls.key_file is set, but tls.cert_file is not");
    with_tls("listeners = \"admin\"").assert_rejected("5: tls.listeners is set, but tls.cert_file is not");
    with_tls(&format!("{FILES}listeners = \"grpc\""))
        .assert_rejected("7: tls.listeners[0] is not one of server, admin,");
}

#[test]
fn all_listeners_use_tls_unless_some_are_named() {
    let exposed_admin = [
        ("AUTHMESH_ADMIN_LISTEN", ":8500"),
        ("AUTHMESH_ADMIN_TOKEN", "3f9c0a7be21d4c5885c4d12eb7a0c9f3"),
    ];
    for (listeners, admin_uses_tls) in [("", true), ("listeners = \"server\"", false)] {
        let loaded = with_tls(&format!("{FILES}{listeners}")).loaded(&exposed_admin);
        assert!(loaded.config.uses_tls("server"));
        assert_eq!(loaded.config.uses_tls("admin"), admin_uses_tls);
        assert_eq!(loaded.warnings.is_empty(), admin_uses_tls, "{:?}", loaded.warnings);
    }
    assert!(!load("").config.uses_tls("server"));
}
