//! The listener for logout tokens, and the logout settings of issuers.

use crate::config::tests::*;

const CLIENTS: &str = "[issuers.logout]\nclient_ids = [\"web\", \"app\"]\n";

#[test]
fn logout_is_disabled_by_default() {
    let config = load("").config;
    let logout = config.logout;
    assert_eq!(logout.listen, None);
    assert_eq!((logout.max_connections, logout.max_concurrent), (256, 64));
    assert_eq!((logout.per_second, logout.burst), (100, 200));
    let issuer = &config.issuers[0].logout;
    assert!(issuer.client_ids.is_empty());
    assert!(!issuer.require_typ);
    assert!(issuer.require_exp);
}

#[test]
fn logout_can_be_enabled_by_file_and_variables() {
    let text = format!("{CLIENTS}require_typ = true\n[logout]\nlisten = \"127.0.0.1:1\"\n");
    let config = load(&text).config;
    assert_eq!(config.logout.listen.unwrap().to_string(), "127.0.0.1:1");
    assert_eq!(config.issuers[0].logout.client_ids, ["web", "app"]);
    assert!(config.issuers[0].logout.require_typ);

    let env = [
        ("AUTHMESH_LOGOUT_LISTEN", "127.0.0.1:2"),
        ("AUTHMESH_LOGOUT_BURST", "7"),
        ("AUTHMESH_ISSUERS_0_LOGOUT_CLIENT_IDS", "web"),
        ("AUTHMESH_ISSUERS_0_LOGOUT_REQUIRE_EXP", "false"),
    ];
    let loaded = file("").loaded(&env);
    assert_eq!(loaded.config.logout.listen.unwrap().port(), 2);
    assert_eq!(loaded.config.logout.burst, 7);
    assert_eq!(loaded.config.issuers[0].logout.client_ids, ["web"]);
    assert!(!loaded.config.issuers[0].logout.require_exp);
    let printed = loaded.print();
    assert!(printed.contains("[issuers.logout]"), "{printed}");
    assert!(printed.contains("AUTHMESH_ISSUERS_0_LOGOUT_CLIENT_IDS"), "{printed}");
    assert!(printed.contains("burst = 7"), "{printed}");
}

#[test]
fn listener_without_clients_is_rejected() {
    file("[logout]\nlisten = \"127.0.0.1:1\"")
        .assert_rejected("5: logout.listen is set, but no issuer has logout.client_ids");
    // An invalid list is reported only once.
    file("[issuers.logout]\nclient_ids = [\" web\"]\n[logout]\nlisten = \"127.0.0.1:1\"")
        .assert_rejected("5: issuers[0].logout.client_ids[0] begins or ends with a space");
}

#[test]
fn clients_without_a_listener_give_a_warning() {
    file(CLIENTS).assert_warning("5: issuers[0].logout.client_ids is set, but there is no listener for logout tokens");
    let on = format!("{CLIENTS}[logout]\nlisten = \"127.0.0.1:1\"\n");
    assert!(load(&on).warnings.is_empty());
}

#[test]
fn logout_listener_needs_its_own_port() {
    let with = |listen: &str| format!("{CLIENTS}[logout]\nlisten = \"{listen}\"\n");
    for (listen, other) in [("0.0.0.0:8400", "server.listen"), ("127.0.0.1:8500", "admin.listen")] {
        let token = [("AUTHMESH_ADMIN_TOKEN", "0123456789abcdef")];
        file(&with(listen)).assert_rejected_with(
            &token,
            &format!("authmesh.toml:7: logout.listen is the same port as {other}"),
        );
    }
    // Without a credential, the admin API is disabled.
    load(&with("127.0.0.1:8500"));
    for port in ["\"0\"", "8600", "\"x\""] {
        let found = file(&format!("{CLIENTS}[logout]\nlisten = {port}\n")).problems(&[]);
        assert_eq!(found.len(), 1, "{found:?}");
    }
}

#[test]
fn logout_limits_are_checked() {
    for key in ["max_connections", "max_concurrent", "per_second", "burst"] {
        file(&format!("[logout]\n{key} = 0")).assert_rejected(&format!("5: logout.{key} is out of range"));
    }
}
